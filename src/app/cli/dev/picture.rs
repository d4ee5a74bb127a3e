//! Text at the bottom of a terminal that is redrawn regularly.

use console::Term;

/// The minimum number of rows, even if the terminal has fewer.
const ROWS_MIN: usize = 4;

/// The lines that are currently drawn.
#[derive(Debug)]
pub(super) struct DrawnLines {
    /// `None` if nothing may be drawn.
    screen: Option<Term>,
    drawn: usize,
}

impl DrawnLines {
    pub(super) const fn new(screen: Option<Term>) -> Self {
        Self { screen, drawn: 0 }
    }

    /// Whether there is a terminal to draw on.
    pub(super) const fn is_term(&self) -> bool {
        self.screen.is_some()
    }

    /// How many rows fit on the terminal together with `others` other lines.
    pub(super) fn rows(&self, others: usize) -> usize {
        let all = self.screen.as_ref().map_or(0, |screen| screen.size().0);
        usize::from(all).saturating_sub(others).max(ROWS_MIN)
    }

    /// Replaces the drawn lines with `text`.
    pub(super) fn show(&mut self, text: &str) {
        self.clear();
        // An error is ignored, because the run should continue without a display.
        let _ = self.screen.as_ref().map(|screen| screen.write_line(text));
        self.drawn = text.lines().count();
    }

    /// Removes the drawn lines, so that something else can be printed.
    pub(super) fn clear(&mut self) {
        let _ = self.screen.as_ref().map(|screen| screen.clear_last_lines(self.drawn));
        self.drawn = 0;
    }
}
