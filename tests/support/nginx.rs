//! Runs nginx with its RTMP module and a test configuration, on free loopback ports or on given addresses.

use super::report_missing;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rcgen::generate_simple_self_signed;
use tempfile::TempDir;
use tokio::net::TcpStream;

use super::ports::free_port;

const BINARY: &str = "/usr/sbin/nginx";
const RTMP_MODULE: &str = "/usr/lib/nginx/modules/ngx_rtmp_module.so";

/// A running nginx, killed on drop.
pub(crate) struct NginxServer {
    pub(crate) http: SocketAddr,
    pub(crate) https: SocketAddr,
    pub(crate) rtmp: SocketAddr,
    /// The root certificate that verifies its HTTPS listener, as PEM.
    pub(crate) root_pem: Arc<[u8]>,
    child: Child,
    temp_dir: TempDir,
}

/// Returns whether nginx and its RTMP module are installed. If not, reports a skip, or panics if
/// `STEERDNS_REQUIRE_PEERS=1`.
pub(crate) fn is_installed() -> bool {
    let exists = Path::new(BINARY).exists() && Path::new(RTMP_MODULE).exists();
    if !exists {
        report_missing("nginx");
    }
    exists
}

/// Returns the command line that runs nginx in a directory set up by [`write_config`].
pub(crate) fn command_line(directory: &Path) -> [&OsStr; 7] {
    let [binary, prefix_flag, config_flag, config_file, log_flag, log_file] =
        [BINARY, "-p", "-c", "nginx.conf", "-e", "error.log"];
    [
        binary.as_ref(),
        prefix_flag.as_ref(),
        directory.as_os_str(),
        config_flag.as_ref(),
        config_file.as_ref(),
        log_flag.as_ref(),
        log_file.as_ref(),
    ]
}

/// Writes nginx.conf and a new self-signed certificate for `name` into `directory`, and returns the
/// certificate as PEM. A single foreground process serves everything, so a signal to it affects the entire
/// node.
pub(crate) fn write_config(
    directory: &Path,
    name: &str,
    http: &[SocketAddr],
    https: &[SocketAddr],
    rtmp: &[SocketAddr],
) -> String {
    let certificate = generate_simple_self_signed([name.into()]).unwrap();
    let write_file = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
    write_file("cert.pem", &certificate.cert.pem());
    write_file("key.pem", &certificate.signing_key.serialize_pem());
    let listen = |addresses: &[SocketAddr], options: &str| -> String {
        addresses.iter().map(|address| format!("listen {address}{options}; ")).collect()
    };
    let (http, https, rtmp) = (listen(http, ""), listen(https, " ssl"), listen(rtmp, ""));
    let config = format!(
        "daemon off; master_process off; user root root; pid nginx.pid; error_log error.log;
        load_module {RTMP_MODULE};
        events {{ worker_connections 512; }}
        http {{
            access_log off; client_body_temp_path body; proxy_temp_path proxy;
            fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
            include *.site;
            server {{ {http} location / {{ return 200 alive; }} location /broken {{ return 503; }} }}
            server {{
                {https} ssl_certificate cert.pem; ssl_certificate_key key.pem;
                location / {{ return 200 alive; }}
            }}
        }}
        rtmp {{ access_log off; server {{ {rtmp} application live {{ live on; }} }} }}"
    );
    write_file("nginx.conf", &config);
    certificate.cert.pem()
}

/// Starts nginx on free loopback ports and waits until it listens. Returns `None` if it is not installed.
pub(crate) async fn start_nginx() -> Option<NginxServer> {
    start_nginx_with_site("").await
}

/// `site` is added to the `http` block.
pub(crate) async fn start_nginx_with_site(site: &str) -> Option<NginxServer> {
    if !is_installed() {
        return None;
    }
    // Retry, because another program may take a port before nginx binds it.
    for _ in 0..5 {
        let nginx = spawn_on_free_ports(site);
        if let Some(nginx) = wait_until_listening(nginx).await {
            return Some(nginx);
        }
    }
    panic!("failed to start nginx");
}

fn spawn_on_free_ports(site: &str) -> NginxServer {
    let temp_dir = tempfile::tempdir().unwrap();
    std::fs::write(temp_dir.path().join("extra.site"), site).unwrap();
    let [http, https, rtmp] = [(); 3].map(|()| free_port());
    let root_pem = write_config(temp_dir.path(), "127.0.0.1", &[http], &[https], &[rtmp]);
    let [binary, args @ ..] = command_line(temp_dir.path());
    let mut command = Command::new(binary);
    let child = command.args(args).stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    NginxServer { http, https, rtmp, root_pem: root_pem.into_bytes().into(), child, temp_dir }
}

/// Waits until nginx accepts connections on all its ports. Returns `None` if it exits or takes more than 10
/// s.
async fn wait_until_listening(mut nginx: NginxServer) -> Option<NginxServer> {
    let deadline = Instant::now() + Duration::from_secs(10);
    // Another program that took one of the ports would also accept connections. nginx writes its PID file
    // only after binding all ports.
    let pid = nginx.temp_dir.path().join("nginx.pid");
    for address in [nginx.http, nginx.https, nginx.rtmp] {
        while !pid.exists() || TcpStream::connect(address).await.is_err() {
            if nginx.child.try_wait().unwrap().is_some() || Instant::now() > deadline {
                return None;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    Some(nginx)
}

impl NginxServer {
    /// Sends the named signal, such as `STOP`, to the process.
    pub(crate) fn send_signal(&self, name: &str) {
        let status = Command::new("kill").arg(format!("-{name}")).arg(self.child.id().to_string()).status();
        assert!(status.unwrap().success());
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for NginxServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
