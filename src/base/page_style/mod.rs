//! The look that the dashboard and the simulator's chat share.

/// The file `dashboard.css`.
pub const STYLE_SHEET: &str = include_str!("dashboard.css");

/// The file `icon.svg`.
pub const ICON: &str = include_str!("icon.svg");
