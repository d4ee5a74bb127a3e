//! Says in one line what this run of the system tests has skipped.

#[expect(clippy::print_stdout, reason = "that is its purpose")]
fn main() {
    let reasons = Vec::from_iter(skips::take_reasons());
    if reasons.is_empty() {
        println!("No test was skipped.");
    } else {
        println!("Some tests were skipped: {}.", reasons.join("; "));
    }
}
