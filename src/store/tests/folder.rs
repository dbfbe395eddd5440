//! The store in a folder.

use std::fs;
use std::time::SystemTime;

use tempfile::TempDir;

use super::suite::suite;
use super::*;

fn open() -> (Store, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (Store::open(&url(dir.path().join("my store/100%#1é").display())).unwrap(), dir)
}

suite!(open);

#[tokio::test]
async fn a_folder_store_is_created_by_its_first_put_and_deletes_remove_empty_directories() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("store");
    let store = Store::open(&url(root.display())).unwrap();
    assert!(keys(&store, "").await.is_empty());
    store.delete("a/b").await.unwrap();
    assert!(!root.exists());

    for key in ["a/b/c/1", "a/d/e/1"] {
        store.put(key, content(1)).await.unwrap();
    }
    store.delete("a/b/c/1").await.unwrap();
    assert_eq!(store.folders("a").await.unwrap(), ["d"]);
    fs::write(root.join("a/d/e/2#1"), "half").unwrap();
    store.delete_folder("a/d/e").await.unwrap();
    assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
}

#[tokio::test]
async fn folder_store_puts_succeed_while_concurrent_deletes_remove_their_directories() {
    let (store, _dir) = open();
    let churn = async |key| {
        for _ in 0..30 {
            store.put(key, content(1)).await.unwrap();
            store.delete(key).await.unwrap();
        }
    };
    tokio::join!(churn("a/b/c/1"), churn("a/b/c/2"), churn("a/b/d/3"));
}

#[tokio::test]
async fn a_folder_store_removes_stale_temporary_files_only_under_the_prefix_it_writes_to() {
    let dir = tempfile::tempdir().unwrap();
    let create = |name: &str, age_hours: u64| {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let modified = SystemTime::now() - Duration::from_secs(age_hours * 3600);
        fs::File::create(&path).unwrap().set_modified(modified).unwrap();
        path
    };
    let kept = [create("ours/log/new#1", 0), create("ours/log/object", 24), create("theirs/log/old#1", 24)];
    create("ours/data/1/old#1", 24);
    let store = Store::open(&url(dir.path().display())).unwrap();
    assert_eq!(keys(&store, "").await, ["ours/log/object"]);

    store.below("ours").put("members/1", content(1)).await.unwrap();
    until("the folder is removed", || !dir.path().join("ours/data").exists());
    assert!(kept.iter().all(|path| path.exists()));
}

#[tokio::test]
async fn an_unwritable_store_folder_is_named_in_the_error() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("store");
    let store = Store::open(&url(root.display())).unwrap();
    fs::write(&root, "a file").unwrap();
    let message = failure(store.put("a/b", content(1)).await);
    assert!(message.starts_with(&format!("cannot put file://{}/a/b: ", root.display())), "{message}");
    for path in [root.clone(), root.join("below")] {
        assert!(failure(Store::open(&url(path.display()))).ends_with("it is not a folder"));
    }
}

#[test]
fn a_store_outlives_the_runtimes_of_its_callers() {
    let (store, _dir) = open();
    let runtime = || tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime().block_on(store.put("key", content(9))).unwrap();
    assert_eq!(runtime().block_on(async move { store.get("key").await }).unwrap(), content(9));
}
