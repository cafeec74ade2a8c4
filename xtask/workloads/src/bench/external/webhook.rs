//! A webhook that counts the rows of sysbench's tables, and answers at once.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub struct Receiver {
    pub url: String,
    rows: Arc<AtomicUsize>,
}

impl Receiver {
    /// Its thread ends with the process.
    pub fn start() -> io::Result<Receiver> {
        let (listener, rows) = (TcpListener::bind("127.0.0.1:0")?, Arc::new(AtomicUsize::new(0)));
        let (url, counted) =
            (format!("http://{}/changes", listener.local_addr()?), Arc::clone(&rows));
        std::thread::spawn(move || {
            // A connection that fails shows in the count.
            listener.incoming().flatten().for_each(|stream| drop(serve(&stream, &counted)));
        });
        Ok(Receiver { url, rows })
    }

    pub fn rows(&self) -> usize {
        self.rows.load(Ordering::Relaxed)
    }
}

fn serve(mut stream: &TcpStream, rows: &AtomicUsize) -> io::Result<()> {
    let (mut reader, mut line, mut length) = (BufReader::new(stream), String::new(), 0);
    while reader.read_line(&mut line)? > 0 {
        if let Some(number) = line.to_lowercase().strip_prefix("content-length:") {
            length = number.trim().parse().map_err(io::Error::other)?;
        } else if line == "\r\n" {
            let body = io::read_to_string((&mut reader).take(length))?;
            rows.fetch_add(body.matches(r#""name":"sbtest"#).count(), Ordering::Relaxed);
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
        }
        line.clear();
    }
    Ok(())
}
