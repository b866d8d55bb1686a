//! The keys that control `top`.

use std::io::{self, IsTerminal as _, Read as _};

use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcsetattr,
};
use tokio::sync::mpsc;

use crate::failure::{Failure, Outcome};
use crate::shared::interrupt::Interrupt;

/// Terminal that passes on each key at once, without an echo. It gets its former mode back when this value is dropped.
pub(super) struct Keyboard {
    former_mode: Termios,
    /// Keeps a signal from ending the program before the mode is restored.
    interrupt: Interrupt,
    keys: mpsc::Receiver<u8>,
}

impl Keyboard {
    /// Switches the terminal to unbuffered input without an echo, and starts a thread that reads the keys. Returns
    /// `None` unless the program runs in the foreground of a terminal, and prints there.
    pub(super) fn open() -> Outcome<Option<Self>> {
        let is_in_foreground =
            io::stdout().is_terminal() && tcgetpgrp(io::stdin()) == Ok(rustix::process::getpgrp());
        let former_mode = match tcgetattr(io::stdin()) {
            Ok(mode) if is_in_foreground => mode,
            _ => return Ok(None),
        };
        let interrupt = Interrupt::unless_ignored()?;
        let mut mode = former_mode.clone();
        mode.local_modes
            .remove(LocalModes::ICANON | LocalModes::ECHO);
        mode.special_codes[SpecialCodeIndex::VMIN] = 1;
        tcsetattr(io::stdin(), OptionalActions::Now, &mode)
            .map_err(|e| Failure::error(e.to_string()))?;
        let (pressed, keys) = mpsc::channel(1);
        std::thread::spawn(move || {
            let mut keys = io::stdin().lock().bytes().map_while(Result::ok);
            keys.try_for_each(|key| pressed.blocking_send(key.to_ascii_lowercase()))
        });
        Ok(Some(Self {
            keys,
            former_mode,
            interrupt,
        }))
    }

    /// Waits for a key. The end of the input and a signal count as `q`.
    pub(super) async fn next(&mut self) -> u8 {
        tokio::select! {
            key = self.keys.recv() => key.unwrap_or(b'q'),
            () = self.interrupt.wait() => b'q',
        }
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.former_mode);
    }
}
