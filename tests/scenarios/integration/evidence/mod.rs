//! An ordinary cause that resembles a serious one destroys nothing: see `docs/data-loss.md`.

mod backups;
mod damage;
mod sequences;
mod wal;
