//! Copies the subscriptions into shared memory, and shows the agent their state.

use super::{Inline, SPOOLS, STREAMS, STREAMS_MAX, Source, Stream, StreamId, with_all};
use crate::mesh::flow::now_us;
use crate::mesh::json::{self, Json};
use crate::mesh::mark::Node;
use crate::mesh::own_function::find_own_function;
use crate::mesh::progress;
use crate::pg::{self, Call};
use pgrx::{pg_guard, pg_sys};
use std::fs;

/// Reads one stream of `pgaa.stream_sources()`.
fn parse_source([numbers, name, dsn]: &[Option<Vec<u8>>; 3]) -> Option<(StreamId, Source)> {
    let numbers = str::from_utf8(numbers.as_ref()?)
        .ok()?
        .split_ascii_whitespace();
    let numbers: Vec<u32> = numbers
        .map(|it| u32::from_str_radix(it, 16).ok())
        .collect::<Option<_>>()?;
    let (
        &[
            subscription,
            origin,
            node,
            forwards_all,
            enabled,
            direct,
            waived,
        ],
        relayed,
    ) = numbers.split_first_chunk()?;
    let id = StreamId {
        database: pg::database_oid().into(),
        subscription,
        origin: origin as u16,
        forwards_all: forwards_all != 0,
    };
    let source = Source {
        node,
        name: Inline::new(name.as_ref()?),
        dsn: Inline::new(dsn.as_ref()?),
        relayed: Inline::new(relayed),
        is_enabled: enabled != 0,
        is_direct: direct != 0,
        is_waived: waived != 0,
    };
    Some((id, source))
}

/// Each worker calls it when it starts, and the agent with each observation. Needs a transaction.
pub fn refresh_streams() {
    let Some(function) = find_own_function(c"stream_sources", &[]) else {
        return;
    };
    let reading = {
        let (begun, _) = &mut STREAMS.exclusive().readings;
        *begun += 1;
        *begun
    };
    // SAFETY: the function takes no argument, and returns a text[].
    let texts = pg::with_latest_snapshot(|| unsafe {
        pg::text_array_elements(Some(pg_sys::OidFunctionCall0Coll(
            function,
            pg_sys::InvalidOid,
        )))
    });
    let sources: Vec<_> = texts
        .as_chunks()
        .0
        .iter()
        .filter_map(parse_source)
        .collect();
    let mut shared = STREAMS.exclusive();
    if shared.readings.1 > reading {
        return;
    }
    shared.readings.1 = reading;
    let is_here = |stream: &&Stream| stream.id.database == pg::database_oid().to_u32();
    let known = shared.all.get();
    if known
        .iter()
        .filter(is_here)
        .map(|it| (&it.id, &it.source))
        .eq(sources.iter().map(|it| (&it.0, &it.1)))
    {
        return;
    }
    known.iter().for_each(Stream::wake_receiver);
    let current = sources.iter().map(|(id, source)| {
        let stream = known
            .iter()
            .find(|it| it.id == *id)
            .copied()
            .unwrap_or_else(|| recover_stream(*id));
        let differs = (stream.source.dsn, stream.source.relayed) != (source.dsn, source.relayed);
        Stream {
            source: *source,
            generation: stream.generation + u64::from(differs),
            ..stream
        }
    });
    let streams: Vec<_> = current
        .chain(known.iter().filter(|it| !is_here(it)).copied())
        .take(STREAMS_MAX)
        .collect();
    shared.all.1[..streams.len()].copy_from_slice(&streams);
    shared.all.0 = streams.len();
    remove_other_spools(&sources);
}

/// An election must know how far a spool goes, even if no receiver has opened it since the server started.
fn recover_stream(id: StreamId) -> Stream {
    let stored = id
        .directory()
        .extent()
        .unwrap_or_else(|error| pgrx::error!("{} can't be read: {error}", id.path().display()));
    progress::advance_to(id.origin, id.noted_position().unwrap_or(0));
    Stream {
        id,
        stored,
        synced: stored.end,
        ..Stream::default()
    }
}

fn remove_other_spools(sources: &[(StreamId, Source)]) {
    let prefix = format!("{}-", pg::database_oid().to_u32());
    for entry in fs::read_dir(SPOOLS).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(&prefix)
            && !sources.iter().any(|(id, _)| id.path() == entry.path())
            && let Err(error) = fs::remove_dir_all(entry.path())
        {
            pgrx::warning!("{} can't be removed: {error}", entry.path().display());
        }
    }
}

/// `pgaa.receivers(refresh)`
#[pg_guard]
pub extern "C-unwind" fn list_receivers(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let is_here = |stream: &&Stream| stream.id.database == pg::database_oid().to_u32();
    let read = || with_all(|all| all.iter().filter(is_here).copied().collect::<Vec<_>>());
    if (call.value(0).value() != 0 || read().is_empty()) && !pg::is_recovering() {
        refresh_streams();
    }
    json::datum(&json::object(
        read()
            .iter()
            .map(|it| (it.source.name.get(), describe_stream(it))),
    ))
}

/// As the agent's `ReceiverRow`.
fn describe_stream(stream: &Stream) -> Json {
    let name = |node: &Node| json::text(format!("pgaa_{node:08x}"));
    let age_ms = |since: u64| json::plain(now_us().saturating_sub(since) / 1000);
    let lacks =
        |(node, position, since)| json::array([name(&node), json::plain(position), age_ms(since)]);
    let (reception, has_worker) = (stream.reception, stream.worker != 0);
    let requested = stream
        .requested
        .or((has_worker || stream.receiver != 0).then_some(stream.source.relayed));
    json::object([
        ("provider", name(&stream.source.node)),
        ("is_refused", json::plain(stream.source.is_waived)),
        ("has_worker", json::plain(has_worker)),
        ("runs", json::plain(stream.receiver != 0)),
        (
            "is_bypassed",
            json::plain(has_worker && stream.requested.is_some()),
        ),
        (
            "requested",
            requested.map_or_else(json::null, |it| json::array(it.get().iter().map(name))),
        ),
        (
            "silent_ms",
            reception.heard_at.map_or_else(json::null, age_ms),
        ),
        ("lacks", reception.lacks.map_or_else(json::null, lacks)),
        ("received", json::plain(stream.stored.commit)),
        (
            "has_backlog",
            json::plain(stream.stored.end > progress::visible_position(stream.id.origin)),
        ),
        ("unread_bytes", json::plain(reception.unread_bytes)),
        (
            "is_full",
            json::plain(reception.is_full || stream.is_at_oversized()),
        ),
    ])
}

/// `pgaa.reconnect_receiver(origin)`
#[pg_guard]
pub extern "C-unwind" fn reconnect_receiver(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let origin = call.value(0).value() as u16;
    with_all(|all| {
        all.iter_mut()
            .filter(|it| it.id.origin == origin)
            .for_each(Stream::reconnect)
    });
    pg_sys::Datum::null()
}
