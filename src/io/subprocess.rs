//! Runs the programs that operators configure, with bounded output and without leaving processes behind.

use std::io;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::Semaphore;

use steerdns_core::base::processes::{COMMAND_PATH, ProcessGroupGuard};

/// Limits the threads that a hung disk can block.
const MAX_CONCURRENT_SPAWNS: u32 = 4;
static SPAWN_PERMITS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_SPAWNS as usize);

/// The first bytes of a program's stdout and stderr.
#[derive(Default)]
pub(crate) struct CapturedOutput {
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: Vec<u8>,
}

/// How much of a program's output is captured.
#[derive(Clone, Copy)]
pub(crate) struct OutputLimits {
    /// Applies to each stream. The rest is read and discarded.
    pub(crate) max_bytes: usize,
    /// How long to wait for output after the program ends. A child that left the process group may keep the
    /// pipes open.
    pub(crate) drain_timeout: Duration,
}

/// The pipes of a running program. Dropping them kills its whole process group.
pub(crate) struct SubprocessPipes {
    group: ProcessGroupGuard,
    stdin: Option<ChildStdin>,
    stdout: ChildStdout,
    stderr: ChildStderr,
}

/// Creates a command that runs in `/`, without input, and with only `PATH` in its environment.
pub(crate) fn isolated_command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", COMMAND_PATH).current_dir("/").stdin(Stdio::null());
    command
}

/// Starts `command` in a process group of its own. Loading a program reads the disk, so another thread does that.
pub(crate) async fn spawn_piped(command: Command) -> io::Result<(Child, SubprocessPipes)> {
    let permit = SPAWN_PERMITS.acquire().await;
    // If this future is dropped, the program is killed before the permit is released.
    let (spawned, _permit) =
        tokio::task::spawn_blocking(move || (spawn_piped_blocking(command), permit)).await?;
    spawned
}

/// Waits for the programs that are being started. Each is killed if its [`spawn_piped`] was canceled.
pub(crate) async fn wait_for_spawns() {
    drop(SPAWN_PERMITS.acquire_many(MAX_CONCURRENT_SPAWNS).await);
}

fn spawn_piped_blocking(mut command: Command) -> io::Result<(Child, SubprocessPipes)> {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0).spawn()?;
    let pipes = SubprocessPipes {
        group: ProcessGroupGuard::from_leader(child.id()),
        stdin: child.stdin.take(),
        stdout: child.stdout.take().expect("stdout is piped"),
        stderr: child.stderr.take().expect("stderr is piped"),
    };
    Ok((child, pipes))
}

impl SubprocessPipes {
    /// Writes `input` if stdin is piped, and captures the output until `exit` completes. Then kills the process
    /// group. If the future is dropped, `output` retains what was captured.
    pub(crate) async fn exchange_until<T>(
        self,
        exit: impl Future<Output = T>,
        input: &[u8],
        limits: OutputLimits,
        output: &mut CapturedOutput,
    ) -> T {
        let SubprocessPipes { group, stdin, stdout, stderr } = self;
        let write_input = async move {
            if let Some(mut stdin) = stdin {
                // The program does not have to read its input.
                let _ = stdin.write_all(input).await;
            }
        };
        // Serve all pipes concurrently, because the program blocks when one is full.
        let mut transfer = pin!(async {
            tokio::join!(
                write_input,
                capture(stdout, &mut output.stdout, limits.max_bytes),
                capture(stderr, &mut output.stderr, limits.max_bytes)
            );
        });
        let mut exit = pin!(exit);
        let (result, is_open) = tokio::select! {
            biased;
            result = &mut exit => (result, true),
            () = &mut transfer => (exit.await, false),
        };
        // Kill leftover child processes, which would keep the pipes open.
        drop(group);
        if is_open {
            let _ = tokio::time::timeout(limits.drain_timeout, transfer).await;
        }
        result
    }
}

/// Reads a pipe to EOF and stores the first `max_bytes` bytes in `captured`.
async fn capture(mut pipe: impl AsyncRead + Unpin, captured: &mut Vec<u8>, max_bytes: usize) {
    // Allocate on the heap to keep the futures of all other probe kinds small.
    let mut buffer = vec![0; 4096];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        captured.extend_from_slice(&buffer[..length.min(max_bytes - captured.len())]);
    }
}
