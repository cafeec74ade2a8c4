//! Helpers of the generated `signatures.rs` files, which are type-checked and never run.

#![allow(dead_code)]

/// A value of whatever type is needed.
pub fn any<T>() -> T {
    unreachable!()
}

/// The value of a field whose type is exactly `T`. A plain `&T` would also accept a `Box<T>`.
pub fn field<T>(_: impl std::ops::Deref<Target = T>) -> T {
    any()
}

pub fn output<T>(_: impl Future<Output = T>) -> T {
    any()
}

pub fn send<T: Send>(value: T) -> T {
    value
}
