//! What the commands for activations need to know about maps.

use protocol::map::MapState;
use protocol::{ActivationId, map::has_accepted};

use super::{
    api::{self, MAX_LIST_PAGE, Maps},
    status::Status,
    unable,
};
use crate::{Client, Error, Name, Route, commands::property::program};

/// The recent map that has the item `id`, or that has this ID itself. It serves hints, so an error is no map.
pub fn map_of(client: &Client, id: &str) -> Option<String> {
    let id: ActivationId = id.parse().ok().filter(|_| program() != "wsk")?;
    let recent: Vec<Status> = client.get_as(&api::route().query("limit", MAX_LIST_PAGE)).ok()?;
    let has_item = |map: &Status| {
        let is_reducer = map.reducer_activation() == Some(id.to_string());
        map.id.parse().is_ok_and(|map: ActivationId| map == id || has_accepted(map, id) && !is_reducer)
    };
    recent.into_iter().find(has_item).map(|map| map.id.clone())
}

/// Cancels the running maps of `action`, and tells `cancelled` the ID of each.
pub fn cancel_maps(client: &Client, action: &Name, mut cancelled: impl FnMut(&str)) -> Result<(), Error> {
    // OpenWhisk has no maps, and no key may cancel the work of another namespace.
    let first = Route::new(["namespaces", &action.namespace, "maps"]).query("limit", 1);
    if client.get(&first).is_err_and(|error| matches!(error.status(), Some(400..=405))) {
        return Ok(());
    }
    let maps = Maps::new(client.clone());
    for map in maps.list(usize::MAX)?.iter().filter(|map| map.state == MapState::Running && map.runs(action)) {
        if maps.cancel(&map.id).map_err(unable("cancel", &map.id))?.state == MapState::Cancelled {
            cancelled(&map.id);
        }
    }
    Ok(())
}
