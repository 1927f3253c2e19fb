//! Full-screen terminal output. The terminal's previous state is restored when the [`AlternateScreen`] is
//! dropped.

use std::io::{self, Write};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

/// Switches to the alternate screen, and disables the cursor and line wrapping (xterm private modes).
const ENTER_SEQUENCE: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
/// Undoes [`ENTER_SEQUENCE`].
const LEAVE_SEQUENCE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The height of a terminal that does not report its size.
const DEFAULT_ROWS: usize = 24;

/// A terminal in full-screen mode, with the settings to restore on drop.
pub(crate) struct AlternateScreen {
    saved_termios: Termios,
}

impl AlternateScreen {
    /// Keys are read one at a time without echo, and Ctrl-C still raises a signal. Ctrl-Z and Ctrl-\\ are
    /// disabled, because they would leave the shell on the alternate screen. Fails if standard input or
    /// output is not a terminal.
    pub(crate) fn enter() -> io::Result<AlternateScreen> {
        let saved_termios = tcgetattr(io::stdin())?;
        tcgetwinsize(io::stdout())?;
        let mut termios = saved_termios.clone();
        termios.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        termios.special_codes[SpecialCodeIndex::VSUSP] = 0;
        termios.special_codes[SpecialCodeIndex::VQUIT] = 0;
        tcsetattr(io::stdin(), OptionalActions::Flush, &termios)?;
        let screen = AlternateScreen { saved_termios };
        write_and_flush(ENTER_SEQUENCE)?;
        Ok(screen)
    }

    /// Redraws the screen with as many of `lines` as fit.
    pub(crate) fn draw(&self, lines: &[String]) -> io::Result<()> {
        let height = match tcgetwinsize(io::stdout())?.ws_row {
            0 => DEFAULT_ROWS,
            rows => usize::from(rows),
        };
        let lines: Vec<String> = lines.iter().take(height).map(|line| format!("{line}\x1b[K")).collect();
        write_and_flush(&format!("\x1b[H{}\x1b[J", lines.join("\r\n")))
    }
}

impl Drop for AlternateScreen {
    fn drop(&mut self) {
        let _ = write_and_flush(LEAVE_SEQUENCE);
        let _ = tcsetattr(io::stdin(), OptionalActions::Flush, &self.saved_termios);
    }
}

fn write_and_flush(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}
