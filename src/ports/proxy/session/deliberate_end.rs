//! A process that ends on purpose, as after a `!restart` command.
//!
//! The events of a process's last second usually come again, because one of them may have crashed it. Neither an exit
//! status nor a close code rules that out: libraries close in an orderly way after an error too. So the scripts of
//! `cli/launch`, which see why the process ends, send a last heartbeat with the number of its last handled event.

use super::BotSession;

impl BotSession<'_, '_> {
    /// Counts exactly the announced events as handled. Returns `false` if the process has announced no end.
    pub(super) fn settle_deliberate_end(&mut self) -> bool {
        let Some(sequence) = self.connection.socket.ends_after else { return false };
        self.subscriptions.handle(self.progress.remove_through(sequence));
        // No handler has seen the later ones, so even interactions must come again.
        self.progress.remove_if(|it| it.is_early);
        self.subscriptions.rewind_to_handled();
        true
    }
}
