use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    sync::atomic::{AtomicUsize, Ordering},
};

use rand::{RngCore, SeedableRng, rngs::StdRng};

use super::*;

const MIB: usize = 1 << 20;
const IDLE_EXPIRY: Duration = Duration::from_secs(3600);

fn policy(capacity: u64) -> Policy {
    Policy { content: "code", capacity, idle_expiry: IDLE_EXPIRY, fill_timeout: Duration::MAX, full_warning: "full" }
}

/// A cache with space for two layers of 1 MiB.
fn start(directory: &Path) -> Arc<Cache> {
    Cache::start(Disk::open(directory, 0, Durability::UntilReboot).unwrap(), policy((MIB * 5 / 2) as u64)).unwrap()
}

fn fill(cache: &Arc<Cache>, key: &str) -> Pending {
    // Random bytes take their full size on a compressing file system too.
    let mut bytes = vec![0_u8; MIB];
    StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
    cache.fill(key, |into| async move { fs::write(into.join("file"), bytes).map_err(FillError::failed) })
}

/// The keys of the layers in `directory`, and the names of any leftovers.
fn on_disk(directory: &Path) -> Vec<String> {
    let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut keys: Vec<_> =
        names.filter(|name| name != ".stamp").map(|name| name.split('-').next().unwrap().to_owned()).collect();
    keys.sort();
    keys
}

#[tokio::test]
async fn concurrent_requests_share_one_fill_that_outlives_its_first_caller() {
    let directory = tempfile::tempdir().unwrap();
    let cache = start(directory.path());
    let fills = Arc::new(AtomicUsize::new(0));
    let request = || {
        let fills = Arc::clone(&fills);
        cache.fill("a", |_| async move {
            fills.fetch_add(1, Ordering::Relaxed);
            Ok(())
        })
    };
    drop(request());
    let layers = future::try_join_all([request(), request()]).await.unwrap();
    assert!(Arc::ptr_eq(&layers[0], &layers[1]));
    assert_eq!(fills.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn the_least_recently_used_layer_is_evicted_unless_it_is_held() {
    let directory = tempfile::tempdir().unwrap();
    let cache = start(directory.path());
    fill(&cache, "a").await.unwrap();
    fill(&cache, "b").await.unwrap();
    cache.get("a").unwrap().await.unwrap();
    let held = fill(&cache, "c").await.unwrap();
    assert_eq!(on_disk(directory.path()), ["a", "c"]);

    let also_held = fill(&cache, "a").await.unwrap();
    assert_eq!(cache.warning(), None);
    assert_eq!(fill(&cache, "d").await.unwrap_err(), FillError::NoSpace);
    assert_eq!(on_disk(directory.path()), ["a", "c"]);
    assert_eq!(cache.warning().as_deref(), Some("full"));
    drop((held, also_held));
}

#[tokio::test]
async fn a_refusal_is_remembered_until_it_expires_and_a_failure_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let cache = start(directory.path());
    let refusal = FillError::Refused("corrupt".to_owned());
    for (key, error) in [("refused", refusal.clone()), ("failed", FillError::failed("no memory"))] {
        let result = Err(error.clone());
        assert_eq!(cache.fill(key, |_| future::ready(result)).await.unwrap_err(), error);
    }
    assert_eq!(fill(&cache, "refused").await.unwrap_err(), refusal);
    fill(&cache, "failed").await.unwrap();
    assert_eq!(on_disk(directory.path()), ["failed"]);

    tokio::time::pause();
    tokio::time::advance(FAILURE_EXPIRY).await;
    cache.evict().await;
    assert!(cache.get("refused").is_none() && cache.get("failed").is_some());
    tokio::time::advance(IDLE_EXPIRY).await;
    cache.evict().await;
    assert!(cache.get("failed").is_none());
}

#[tokio::test]
async fn a_released_layer_goes_when_it_is_no_longer_held_unless_it_is_requested_again() {
    let directory = tempfile::tempdir().unwrap();
    let cache = start(directory.path());
    let held = [fill(&cache, "a").await.unwrap(), fill(&cache, "b").await.unwrap()];
    cache.release("a").await;
    cache.release("b").await;
    assert_eq!((on_disk(directory.path()).len(), cache.usage()["a"].holders), (2, 1));
    cache.ready("b").unwrap();
    drop(held);
    cache.evict().await;
    assert_eq!(on_disk(directory.path()), ["b"]);
}

#[tokio::test]
async fn nothing_is_written_below_the_disk_reserve() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Disk::open(directory.path(), u64::MAX, Durability::UntilReboot).unwrap();
    let cache = Cache::start(disk, policy(u64::MAX)).unwrap();
    assert_eq!(fill(&cache, "a").await.unwrap_err(), FillError::NoSpace);
    assert_eq!(on_disk(directory.path()), [""; 0]);
}

#[tokio::test]
async fn a_fill_asks_for_room_before_it_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Disk::open(directory.path(), u64::MAX, Durability::UntilReboot).unwrap();
    let cache = Cache::start(disk, policy(u64::MAX)).unwrap();
    let (requester, mut requests) = SpaceRequester::channel();
    cache.set_requester(requester);
    tokio::select! {
        outcome = fill(&cache, "a") => panic!("it did not wait: {outcome:?}"),
        request = requests.recv() => assert_eq!(request.unwrap().free_bytes, u64::MAX),
    }
}

#[tokio::test]
async fn an_obsolete_layer_goes_once_it_is_idle_and_not_held() {
    let directory = tempfile::tempdir().unwrap();
    let cache = start(directory.path());
    let held = fill(&cache, "a").await.unwrap();
    fill(&cache, "b").await.unwrap();
    cache.remove_unused(Duration::ZERO, &|key| key == "a").await;
    drop(held);
    cache.remove_unused(IDLE_EXPIRY, &|key| key == "a").await;
    assert_eq!(on_disk(directory.path()), ["a", "b"]);
    cache.remove_unused(Duration::ZERO, &|key| key == "a").await;
    assert_eq!(on_disk(directory.path()), ["b"]);
}

#[tokio::test]
async fn layers_survive_a_restart_but_not_a_reboot() {
    let directory = tempfile::tempdir().unwrap();
    let cache = start(directory.path());
    fill(&cache, "a").await.unwrap();
    cache.stop().await;
    fs::create_dir(directory.path().join("tmp.unfinished")).unwrap();

    let cache = start(directory.path());
    let layer = cache.get("a").unwrap().await.unwrap();
    assert_eq!(fs::metadata(layer.path().join("file")).unwrap().len(), MIB as u64);
    cache.stop().await;
    assert_eq!(on_disk(directory.path()), ["a"]);

    fs::write(directory.path().join(".stamp"), "another boot").unwrap();
    let cache = start(directory.path());
    assert!(cache.get("a").is_none());
    cache.stop().await;
    assert_eq!(on_disk(directory.path()), [""; 0]);
}

#[tokio::test]
async fn links_in_a_layer_are_never_followed() {
    let (directory, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let secret = outside.path().join("secret");
    fs::write(&secret, vec![1; 3 * MIB]).unwrap();
    fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).unwrap();
    let cache = start(directory.path());
    let targets = [("directory", outside.path().to_owned()), ("file", secret.clone())];
    let link = |into: PathBuf| async move {
        fs::write(into.join("own"), "").unwrap();
        targets.iter().try_for_each(|(name, target)| symlink(target, into.join(name))).map_err(FillError::failed)
    };
    let layer = cache.fill("a", link).await.unwrap();
    layer.make_world_writable().await.unwrap();
    assert_eq!(fs::metadata(layer.path().join("own")).unwrap().mode() & 0o777, 0o666);
    disk::remove(layer.path());
    assert_eq!(fs::metadata(&secret).unwrap().mode() & 0o777, 0o600);
}
