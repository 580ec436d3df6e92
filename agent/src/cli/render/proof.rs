//! The proof of a backup.

use super::{Align, Page, Table, Tint, words};
use pgaa_core::restore::proof::{Proof, Proofs};

/// Writes the outcome of one attempt.
pub fn write_report(page: &mut Page, proof: &Proof) {
    let moment = words::format_time(proof.moment, &page.zone);
    page.heading(
        "PROOF",
        &format!("backup {}, restored to {moment}", proof.backup),
    );
    let mut tables = Table::new(&[
        ("TABLE", Align::Left),
        ("ROWS", Align::Right),
        ("OUTCOME", Align::Left),
    ]);
    for table in &proof.tables {
        let (outcome, tint) = match &table.problem {
            None => ("equal".to_owned(), Tint::Good),
            Some(problem) => (problem.clone(), Tint::Bad),
        };
        tables.add_row(vec![
            (table.table.clone(), Tint::Plain),
            (table.rows.to_string(), Tint::Plain),
            (outcome, tint),
        ]);
    }
    if tables.is_empty() {
        page.line("no table is replicated")
    } else {
        tables.write(page)
    }
    page.gap();
    page.line(&format!(
        "copied in {}, WAL replayed in {}",
        words::format_lag(signed_ms(proof.copy_ms)),
        words::format_lag(signed_ms(proof.replay_ms))
    ));
    match &proof.damage {
        None => page.line("pages and indexes are sound (pg_amcheck)"),
        Some(damage) => page.paragraph("damaged  ", Tint::Bad, damage),
    }
    if !proof.has_passed() {
        page.paragraph(
            "critical  ",
            Tint::Bad,
            "this backup is damaged: take a full one, and verify that. Keep this one until then. Check \
             the live server as well: pg_amcheck",
        );
    }
}

fn signed_ms(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// Writes the stored results, in a line or two.
pub fn write_history(page: &mut Page, proofs: &Proofs) {
    if let Some(proof) = &proofs.held {
        let text = format!(
            "as of {}: {} rows in {} tables equal, restored in {}",
            words::format_time(proof.moment, &page.zone),
            proof.rows(),
            proof.tables.len(),
            words::format_lag(signed_ms(proof.recovery_ms()))
        );
        page.paragraph("verified  ", Tint::Good, &text);
    }
    if let Some((at, why)) = &proofs.failed {
        let at = words::format_time(*at, &page.zone);
        page.paragraph("unproven  ", Tint::Bad, &format!("at {at}: {why}"));
    }
}
