//! Finds the executable for a handover, and detects the environments in which a handover cannot work.

use std::env;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, getppid};

use steerdns_config::server::ServerConfig;

/// The init programs of containers that exit as soon as the process that they started exits.
const CONTAINER_INITS: [&str; 5] = ["catatonit", "docker-init", "dumb-init", "podman-init", "tini"];

/// Returns the path by which this process was started. Symlinks are not resolved, because an upgrade may
/// point one at a new release. Call this at startup, before the file can be replaced.
pub fn find_program_path() -> PathBuf {
    let name = PathBuf::from(env::args_os().next().unwrap_or_default());
    let Ok(running) = env::current_exe().and_then(|path| path.canonicalize()) else { return name };
    let candidates: Vec<PathBuf> = if name.components().count() > 1 {
        vec![name]
    } else {
        env::split_paths(&env::var_os("PATH").unwrap_or_default()).map(|dir| dir.join(&name)).collect()
    };
    let is_running = |path: &Path| path.canonicalize().is_ok_and(|path| path == running);
    candidates.into_iter().find(|path| is_running(path)).unwrap_or(running)
}

/// Returns why this process cannot be replaced by a new one, if whatever started it would treat its exit as
/// the end of the service.
pub(super) fn find_supervisor_obstacle() -> Option<&'static str> {
    let pid = std::process::id();
    let is_container_init = |parent: Pid| {
        parent.is_init()
            && std::fs::read_to_string("/proc/1/comm")
                .is_ok_and(|name| CONTAINER_INITS.contains(&name.trim()))
    };
    // There is no parent if it is outside the PID namespace.
    if pid == 1 || getppid().is_none_or(is_container_init) {
        return Some(
            "the server is the main process of a container (PID 1 or its child), which stops when that \
             process exits",
        );
    }
    let is_systemd_service = env::var("SYSTEMD_EXEC_PID").is_ok_and(|started| started == pid.to_string());
    (is_systemd_service && env::var_os("NOTIFY_SOCKET").is_none())
        .then_some("the server's systemd unit does not have `Type=notify`")
}

/// Returns why a server with `config` cannot pass its sockets to another process or receive them, if there is
/// a reason.
pub(super) fn find_config_obstacle(config: &ServerConfig) -> Option<&'static str> {
    if config.udp.xdp.is_some() {
        return Some("XDP is configured, and two processes cannot share an interface's XDP queues");
    }
    let has_port_0 = config.listen.iter().any(|address| address.port() == 0);
    has_port_0.then_some("`listen` uses port 0, so a new process would get a different port")
}
