//! Runs the servers and publishers of a streaming platform, and kills, freezes and restarts them.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::media;
use crate::support::netns::{NetNamespace, command_in};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed, find_node_module};

/// The time within which a server must start listening.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A process of the streaming platform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MediaProcess {
    /// nginx with its RTMP module.
    Nginx,
    /// node-media-server.
    NodeMediaServer,
    /// srt-live-transmit.
    Srt,
    /// coturn.
    Turn,
    /// ffmpeg, publishing to nginx.
    NginxPublisher,
    /// ffmpeg, publishing to node-media-server.
    NodePublisher,
}

impl MediaProcess {
    /// All processes, with servers before their publishers.
    pub(crate) const ALL: [MediaProcess; 6] = [
        MediaProcess::Nginx,
        MediaProcess::NodeMediaServer,
        MediaProcess::Srt,
        MediaProcess::Turn,
        MediaProcess::NginxPublisher,
        MediaProcess::NodePublisher,
    ];
    pub(crate) const SERVERS: [MediaProcess; 4] =
        [MediaProcess::Nginx, MediaProcess::NodeMediaServer, MediaProcess::Srt, MediaProcess::Turn];
    pub(crate) const PUBLISHERS: [MediaProcess; 2] =
        [MediaProcess::NginxPublisher, MediaProcess::NodePublisher];

    /// Returns the publisher that feeds this server, if any.
    pub(crate) fn publisher(self) -> Option<MediaProcess> {
        match self {
            MediaProcess::Nginx => Some(MediaProcess::NginxPublisher),
            MediaProcess::NodeMediaServer => Some(MediaProcess::NodePublisher),
            _ => None,
        }
    }
}

/// The listening addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListenAddrs {
    pub(crate) http: SocketAddr,
    pub(crate) rtmp: SocketAddr,
    pub(crate) node_http: SocketAddr,
    node_rtmp: SocketAddr,
    pub(crate) srt: SocketAddr,
    pub(crate) stun: SocketAddr,
}

/// All running processes of the platform.
#[derive(Debug)]
pub(crate) struct MediaBackends {
    pub(crate) addrs: ListenAddrs,
    /// The network namespace of the processes; `None` on loopback.
    pub(crate) netns: Option<NetNamespace>,
    running: Vec<(MediaProcess, ChildProcess)>,
    dir: TempDir,
    node_modules: PathBuf,
}

impl MediaBackends {
    /// Starts all processes. Returns `None` if a program is not installed.
    pub(crate) fn start(netns: Option<NetNamespace>) -> Option<MediaBackends> {
        let node_modules = find_node_module("node-media-server")?;
        let programs = ["/usr/bin/ffmpeg", "/usr/bin/srt-live-transmit", "/usr/bin/turnserver"];
        if !are_installed(&[&[media::NGINX_BINARY, media::RTMP_MODULE], &programs[..]].concat()) {
            return None;
        }
        let ip = netns.as_ref().map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |netns| netns.addresses()[0]);
        let [http, rtmp, node_http, node_rtmp, srt, stun] =
            [(); 6].map(|()| SocketAddr::new(ip, free_port().port()));
        let addrs = ListenAddrs { http, rtmp, node_http, node_rtmp, srt, stun };
        let dir = create_memory_dir();
        fs::write(dir.path().join("alive"), "alive").unwrap();
        let mut backends = MediaBackends { addrs, netns, running: Vec::new(), dir, node_modules };
        MediaProcess::ALL.into_iter().for_each(|role| backends.spawn_process(role));
        Some(backends)
    }

    /// Kills a process with SIGKILL. A publisher exits when it loses its server.
    pub(crate) fn kill(&mut self, role: MediaProcess) {
        self.running.retain(|(other, _)| *other != role);
    }

    /// Restarts a process and its publisher.
    pub(crate) fn restart(&mut self, role: MediaProcess) {
        self.spawn_process(role);
        if let Some(publisher) = role.publisher() {
            self.kill(publisher);
            self.spawn_process(publisher);
        }
    }

    /// Sends the signal `name`, STOP or CONT, to a process.
    pub(crate) fn send_signal(&self, role: MediaProcess, name: &str) {
        let (_, program) = self.running.iter().find(|(other, _)| *other == role).unwrap();
        program.send_signal(name);
    }

    /// Starts a process and, for an RTMP server, waits until it listens.
    fn spawn_process(&mut self, role: MediaProcess) {
        let mut command = command_in(self.netns.as_ref(), &self.command_line(role));
        command.current_dir(if role == MediaProcess::NodeMediaServer {
            &*self.node_modules
        } else {
            self.dir.path()
        });
        if matches!(
            role,
            MediaProcess::Srt
                | MediaProcess::Turn
                | MediaProcess::NginxPublisher
                | MediaProcess::NodePublisher
        ) {
            // These programs log every client and every lost server.
            command.stderr(std::process::Stdio::null());
        }
        self.running.push((role, ChildProcess::spawn(command)));
        match role {
            MediaProcess::Nginx => wait_until_listening(self.addrs.rtmp),
            MediaProcess::NodeMediaServer => wait_until_listening(self.addrs.node_rtmp),
            _ => {}
        }
    }

    fn command_line(&self, role: MediaProcess) -> Vec<String> {
        let (addrs, directory) = (&self.addrs, self.dir.path());
        let file = |name: &str| directory.join(name).display().to_string();
        match role {
            MediaProcess::Nginx => media::nginx_command(directory, addrs.rtmp, addrs.http),
            MediaProcess::NodeMediaServer => {
                media::node_media_server_command(addrs.node_rtmp, addrs.node_http)
            }
            MediaProcess::Srt => {
                let url = format!("srt://{}?mode=listener", addrs.srt);
                ["srt-live-transmit".into(), url, "file://con".into()].into()
            }
            MediaProcess::Turn => {
                let base_args = "turnserver -n --stun-only --no-cli --no-tls --no-dtls --log-file=stdout";
                let extra_args = [
                    format!("--listening-ip={}", addrs.stun.ip()),
                    format!("--listening-port={}", addrs.stun.port()),
                    format!("--pidfile={}", file("turn.pid")),
                    format!("--userdb={}", file("turn.db")),
                ];
                base_args.split(' ').map(String::from).chain(extra_args).collect()
            }
            MediaProcess::NginxPublisher => media::ffmpeg_publish_command(addrs.rtmp, "show"),
            MediaProcess::NodePublisher => media::ffmpeg_publish_command(addrs.node_rtmp, "show"),
        }
    }
}

/// Creates a temporary directory in memory if possible. nginx writes segments in the process that serves
/// requests, so a busy disk would be an additional fault.
fn create_memory_dir() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn wait_until_listening(addr: SocketAddr) {
    let start = Instant::now();
    while TcpStream::connect(addr).is_err() {
        assert!(start.elapsed() < STARTUP_TIMEOUT, "nothing is listening on {addr}");
        thread::sleep(Duration::from_millis(5));
    }
}
