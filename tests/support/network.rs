//! Hosts of their own for the processes of a cluster, and the cables between them: each host is a network namespace
//! with one device, whose packets come here and go on to where they belong. Unless the cable is cut.
//!
//! Real TCP end to end: what is lost is sent again by the kernels, and nobody is told that a host is gone. The tests
//! themselves are connected too, and always well. Needs root.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::unix::AsyncFd;
use tokio::task::JoinSet;

use super::playground::end_with_this_thread;
use super::wait;

/// As long as a packet may be.
const PACKET_MAX: usize = 65_000;
/// The tests' own place among the hosts, and the end of their address.
const TESTS: usize = 0;
const TESTS_ADDRESS: usize = 254;
/// Where a packet says to whom it goes: the last byte of an IPv4 address.
const TO: usize = 19;

/// What becomes of packets from one host to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cable {
    Whole,
    Cut,
}

/// Hosts at `127.77.N.1` and so on.
pub struct Network {
    /// Ends first: there is nothing to forward for a host that goes.
    _forwarding: JoinSet<()>,
    number: u8,
    hosts: Vec<Host>,
    switch: Arc<Switch>,
}

struct Host {
    name: String,
    /// As long as it lives, its namespace does.
    holder: Child,
}

struct Switch {
    devices: Vec<AsyncFd<File>>,
    /// From, to.
    cables: Mutex<Vec<Vec<Cable>>>,
}

impl Network {
    /// A host for each name.
    pub async fn start(names: &[String]) -> Result<Network> {
        super::privileges::require_network_namespaces()?;
        let (number, own) = free_number()?;
        let (mut hosts, mut devices) = (Vec::new(), vec![own]);
        for (index, name) in names.iter().enumerate() {
            let (host, device) = Host::start(name, number, index + 1).await?;
            hosts.push(host);
            devices.push(device);
        }
        let cables = Mutex::new(vec![vec![Cable::Whole; devices.len()]; devices.len()]);
        let devices = devices.into_iter().map(watched).collect::<Result<_>>()?;
        let switch = Arc::new(Switch { devices, cables });
        let mut forwarding = JoinSet::new();
        for from in 0..switch.devices.len() {
            let switch = switch.clone();
            forwarding.spawn(async move { switch.forward(from).await });
        }
        Ok(Network { _forwarding: forwarding, number, hosts, switch })
    }

    /// For the playground's command line.
    pub fn arguments(&self) -> Vec<String> {
        let hosts = self.hosts.iter().enumerate().flat_map(|(index, host)| {
            let (at, pid) = (address(self.number, index + 1), host.holder.id());
            ["--host".to_owned(), format!("{}={at}@{pid}", host.name)]
        });
        hosts.collect()
    }

    /// Makes the hosts look ordinary: each gets 127.0.0.1, and `10.77.0.1` and so on, which only they can reach.
    pub async fn add_private_addresses(&self) -> Result<()> {
        for (host, index) in self.hosts.iter().zip(1..) {
            let device = device_name(self.number, index);
            let own = format!("ip addr add 10.77.0.{index}/24 dev {device}");
            host.run(&format!("ip addr add 127.0.0.1/32 dev lo && {own}")).await?;
        }
        Ok(())
    }

    /// Where the tests reach a host.
    pub fn address_of(&self, name: &str) -> Result<std::net::Ipv4Addr> {
        let index = self.hosts.iter().position(|host| host.name == name).context("no such host")?;
        Ok(address(self.number, index + 1).parse()?)
    }

    /// A command that runs its arguments on a host, under that host's name.
    pub fn command(&self, name: &str) -> Result<Command> {
        let host = self.hosts.iter().find(|host| host.name == name).context("no such host")?;
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", host.holder.id()));
        command.args(["unshare", "--uts", "sh", "-c", "hostname $0 && exec \"$@\"", name]);
        end_with_this_thread(&mut command);
        Ok(command)
    }

    /// Changes the cables between this host and all others but the tests.
    pub fn set_cables(&self, name: &str, cable: Cable) {
        let own = 1 + self.hosts.iter().position(|host| host.name == name).expect("a host");
        let mut cables = self.switch.cables.lock().unwrap_or_else(PoisonError::into_inner);
        for other in (1..=self.hosts.len()).filter(|other| *other != own) {
            cables[own][other] = cable;
            cables[other][own] = cable;
        }
    }

    /// Cuts the link between two hosts, in both directions.
    pub fn cut(&self, one: &str, other: &str) {
        let index =
            |name| 1 + self.hosts.iter().position(|host| host.name == name).expect("a host");
        let mut cables = self.switch.cables.lock().unwrap_or_else(PoisonError::into_inner);
        cables[index(one)][index(other)] = Cable::Cut;
        cables[index(other)][index(one)] = Cable::Cut;
    }

    /// Makes every cable whole.
    pub fn mend(&self) {
        let mut cables = self.switch.cables.lock().unwrap_or_else(PoisonError::into_inner);
        cables.iter_mut().flatten().for_each(|cable| *cable = Cable::Whole);
    }
}

impl Host {
    async fn start(name: &str, number: u8, index: usize) -> Result<(Host, File)> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sleep", "infinity"]).stdin(Stdio::null());
        end_with_this_thread(&mut command);
        let holder = command.spawn().context("start unshare")?;
        let host = Host { name: name.to_owned(), holder };
        let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net"));
        wait::until("a host has its own network", Duration::from_secs(10), async || {
            let theirs = namespace(&host.holder.id().to_string())?;
            ensure!(theirs != namespace("self")?, "not yet");
            Ok(())
        })
        .await?;
        let name = device_name(number, index);
        let device = open_device(&name)?;
        shell(&format!("ip link set dev {name} netns {}", host.holder.id())).await?;
        let own = address(number, index);
        // With addresses of loopback, the playground's HTTP may do without credentials.
        host.run(&format!(
            "ip link set lo up && ip addr del 127.0.0.1/8 dev lo && ip addr add {own}/32 dev lo \
             && echo 1 > /proc/sys/net/ipv4/conf/{name}/route_localnet \
             && ip link set {name} mtu {PACKET_MAX} up && ip route add 127.77.{number}.0/24 dev {name} src {own}"
        ))
        .await?;
        Ok((host, device))
    }

    async fn run(&self, script: &str) -> Result<()> {
        shell(&format!("nsenter --net=/proc/{}/ns/net sh -c '{script}'", self.holder.id())).await
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.holder.kill());
        drop(self.holder.wait());
    }
}

impl Switch {
    async fn forward(&self, from: usize) {
        let mut packet = vec![0; PACKET_MAX + 100];
        loop {
            let Ok(mut ready) = self.devices[from].readable().await else { return };
            let read = ready.try_io(|device| device.get_ref().read(&mut packet));
            let packet = match read {
                Ok(Ok(length)) => &packet[..length],
                // The device is going, or not up yet.
                Ok(Err(_)) => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    continue;
                }
                Err(_) => continue,
            };
            // Others than IPv4 belong to nobody here.
            let Some(to) = packet.get(TO).filter(|_| packet[0] >> 4 == 4) else { continue };
            let to = usize::from(*to);
            let to = if to == TESTS_ADDRESS { TESTS } else { to };
            if to >= self.devices.len() {
                continue;
            }
            let cable = self.cables.lock().unwrap_or_else(PoisonError::into_inner)[from][to];
            if cable == Cable::Whole {
                self.deliver(to, packet);
            }
        }
    }

    /// What a device does not take is lost, as on any cable.
    fn deliver(&self, to: usize, packet: &[u8]) {
        drop(self.devices[to].get_ref().write(packet));
    }
}

fn address(number: u8, index: usize) -> String {
    let last = if index == TESTS { TESTS_ADDRESS } else { index };
    format!("127.77.{number}.{last}")
}

fn device_name(number: u8, index: usize) -> String {
    format!("plimsoll{number}-{index}")
}

/// A network that nobody on this machine has, and the tests' own end of it.
fn free_number() -> Result<(u8, File)> {
    let first: u8 = rand::random();
    let taken = |number| open_device(&device_name(number, TESTS)).map(|device| (number, device));
    let found = (0..=u8::MAX).find_map(|step| taken(first.wrapping_add(step)).ok());
    let (number, device) = found.context("no network device can be made")?;
    let (name, own) = (device_name(number, TESTS), address(number, TESTS));
    let script = format!(
        "echo 1 > /proc/sys/net/ipv4/conf/{name}/route_localnet && ip link set {name} mtu {PACKET_MAX} up \
         && ip addr add {own}/32 dev {name} \
         && ip route add 127.77.{number}.0/24 dev {name} src {own} table local"
    );
    let done = Command::new("sh").args(["-c", &script]).status()?;
    ensure!(done.success(), "{script}: {done}");
    Ok((number, device))
}

async fn shell(script: &str) -> Result<()> {
    let done = tokio::process::Command::new("sh").args(["-c", script]).output().await?;
    let said = String::from_utf8_lossy(&done.stderr).into_owned();
    ensure!(done.status.success(), "{script}: {said}");
    Ok(())
}

/// Has the runtime say when there are packets.
#[allow(unsafe_code)]
fn watched(device: File) -> Result<AsyncFd<File>> {
    // SAFETY: a file keeps its descriptor, open, for as long as it lives; nobody takes it out.
    Ok(unsafe { AsyncFd::register(device) }?)
}

/// A device whose packets are read and written here. It is gone when this is closed.
#[allow(unsafe_code)]
fn open_device(name: &str) -> Result<File> {
    let mut options = File::options();
    let device =
        options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;
    // SAFETY: all-zero bytes are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    ensure!(name.len() < request.ifr_name.len(), "{name} is too long");
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = libc::c_char::try_from(from)?;
    }
    request.ifr_ifru.ifru_flags = libc::c_short::try_from(libc::IFF_TUN | libc::IFF_NO_PI)?;
    // SAFETY: the pointer is to a local of the type that this request reads and writes.
    let done = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    ensure!(done == 0, "make the device {name}: {}", std::io::Error::last_os_error());
    Ok(device)
}
