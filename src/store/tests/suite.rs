//! What every backend must do. Each case gets an empty store.

use super::*;

/// Defines one test per case. `$open` returns a store and what must live as long as it.
macro_rules! suite {
    ($open:ident $(, #[$attribute:meta])?) => {
        suite!(@cases $open, [$(#[$attribute])?], stored_objects_are_read_back_unchanged
            store_listings_respect_folder_boundaries
            a_store_delete_removes_only_the_named_object_or_folder damaged_and_misplaced_store_objects_are_refused
            object_keys_cannot_escape_the_store_prefix any_byte_range_of_a_stored_bundle_can_be_read
            a_stored_bundle_with_a_missing_block_or_wrong_length_is_detected);
    };
    (@cases $open:ident, $attributes:tt, $($case:ident)*) => { $(suite!(@case $open, $attributes, $case);)* };
    (@case $open:ident, [$($attribute:tt)*], $case:ident) => {
        #[tokio::test]
        $($attribute)*
        async fn $case() {
            let (store, _guard) = $open();
            $crate::store::tests::suite::$case(store).await;
        }
    };
}
pub(super) use suite;

/// Stores bytes as they are, without a checksum.
async fn put_raw(store: &Store, key: &str, bytes: Bytes) {
    store.backend.put(&join(&store.prefix, key), [bytes, Bytes::new()]).await.unwrap();
}

async fn get_raw(store: &Store, key: &str) -> Bytes {
    store.backend.get(&join(&store.prefix, key), u64::MAX).await.unwrap()
}

pub async fn stored_objects_are_read_back_unchanged(store: Store) {
    let mut written = Vec::new();
    for (key, len) in [("empty", 0), ("a/b/c", 1), ("large", 5 << 20), ("-x_Y/sp ace+%41~é", 100)] {
        store.put(key, content(len)).await.unwrap();
        assert!(store.get(key).await.unwrap() == content(len), "{key}");
        written.push(Object { key: key.to_owned(), len: len as u64 });
    }
    written.sort();
    assert_eq!(store.list("").await.unwrap(), written);

    let checksum = crc32c::crc32c(&[&content(1), "a/b/c".as_bytes()].concat());
    assert_eq!(get_raw(&store, "a/b/c").await, [&content(1), &checksum.to_be_bytes()[..]].concat());

    store.put("empty", content(3)).await.unwrap();
    assert_eq!(store.get("empty").await.unwrap(), content(3));
    let missing = StoreError::NotFound(format!("{}/a/missing does not exist", store.url()));
    assert_eq!(store.get("a/missing").await, Err(missing));
}

pub async fn store_listings_respect_folder_boundaries(store: Store) {
    assert_eq!((keys(&store, "").await, store.folders("").await.unwrap()), (vec![], vec![]));
    let cluster = store.below("cluster");
    for key in ["data/10/0", "data/1/1", "data/1/0", "data/1-x", "data2/0", "top"] {
        cluster.put(key, content(1)).await.unwrap();
    }
    store.below("cluster2").put("data/1/2", content(1)).await.unwrap();

    assert_eq!(keys(&cluster, "data").await, ["data/1-x", "data/1/0", "data/1/1", "data/10/0"]);
    assert_eq!(keys(&cluster, "data/1").await, ["data/1/0", "data/1/1"]);
    assert_eq!(keys(&cluster, "data/1/").await, ["data/1/0", "data/1/1"]);
    assert_eq!(keys(&cluster.below("data"), "1").await, ["1/0", "1/1"]);
    assert_eq!(keys(&cluster, "").await.len(), 6);
    assert_eq!(store.folders("").await.unwrap(), ["cluster", "cluster2"]);
    assert_eq!(cluster.folders("").await.unwrap(), ["data", "data2"]);
    assert_eq!(cluster.folders("data").await.unwrap(), ["1", "10"]);
    for nothing in ["dat", "missing/deeper", "top"] {
        assert_eq!((keys(&cluster, nothing).await, cluster.folders(nothing).await.unwrap()), (vec![], vec![]));
    }
}

pub async fn a_store_delete_removes_only_the_named_object_or_folder(store: Store) {
    for key in ["a/1/x", "a/1/deep/y", "a/10/x", "a/1-x", "b"] {
        store.put(key, content(1)).await.unwrap();
    }
    for _ in 0..2 {
        store.delete_folder("a/1").await.unwrap();
        store.delete("b").await.unwrap();
        assert_eq!(keys(&store, "").await, ["a/1-x", "a/10/x"]);
    }
    assert!(matches!(store.get("b").await, Err(StoreError::NotFound(_))));
    store.delete_folder("a/1-x").await.unwrap();
    assert_eq!(keys(&store, "").await, ["a/1-x", "a/10/x"], "an object is not a folder");
}

pub async fn damaged_and_misplaced_store_objects_are_refused(store: Store) {
    let (old, new) = (store.below("old"), store.below("new"));
    old.put("key", content(100)).await.unwrap();
    let good = get_raw(&old, "key").await;
    put_raw(&new, "key", good.clone()).await;
    assert_eq!(new.get("key").await.unwrap(), content(100), "a whole folder may be copied");

    let mut flipped = good.to_vec();
    flipped[50] ^= 0x10;
    let cases = [("other", good.clone()), ("key", flipped.into()), ("key", good.slice(..99)), ("key", good.slice(..2))];
    for (key, bytes) in cases {
        put_raw(&new, key, bytes).await;
        let damaged = StoreError::Damaged(format!("{}/new/{key} is damaged: its checksum is wrong", store.url()));
        assert_eq!(new.get(key).await, Err(damaged));
    }
    assert!(old.get_at_most("key", 100).await.is_ok());
    assert!(matches!(old.get_at_most("key", 99).await, Err(StoreError::Damaged(_))));
}

pub async fn object_keys_cannot_escape_the_store_prefix(store: Store) {
    store.put("kept", content(1)).await.unwrap();
    for key in ["", "/", "..", "a/../kept", "a//b", ".", "a\nb"] {
        let refusals = [failure(store.put(key, content(1)).await), failure(store.delete_folder(key).await)];
        assert!(refusals.iter().all(|text| text.ends_with("not a valid key") && !text.contains('\n')), "{refusals:?}");
    }
    failure(store.below("..").list("").await);
    assert_eq!(keys(&store, "").await, ["kept"]);
}

async fn read_bundle(store: &Store, key: &str, len: usize, start: usize, end: usize) -> Result<Vec<u8>, StoreError> {
    let mut reader = BundleReader::new(store.clone(), key.to_owned(), len as u64, start as u64..end as u64);
    let mut read = Vec::new();
    while let Some(bytes) = reader.next().await? {
        assert!(!bytes.is_empty());
        read.extend(bytes);
    }
    Ok(read)
}

pub async fn any_byte_range_of_a_stored_bundle_can_be_read(store: Store) {
    for len in [0, 1, BLOCK, BLOCK + 1, 11 * BLOCK - 7] {
        let (key, content) = (format!("bundle/{len}"), content(len));
        let mut writer = BundleWriter::new(store.clone(), key.clone());
        for (number, part) in content.chunks(5000).enumerate() {
            assert_eq!(writer.position(), number as u64 * 5000);
            writer.write(part).await.unwrap();
        }
        assert_eq!(writer.finish().await.unwrap(), len as u64);
        assert_eq!(keys(&store, &key).await.len(), len.div_ceil(BLOCK));
        assert!(store.has_bundle(&key, len as u64).await.unwrap());
        for (start, end) in [(0, len), (len, len), (len / 3, len / 2), (BLOCK.min(len), len), (0, BLOCK.min(len))] {
            let read = read_bundle(&store, &key, len, start, end).await.unwrap();
            assert!(read == content[start..end], "{start}..{end} of {len}");
        }
        assert!(matches!(read_bundle(&store, &key, len, 0, len + 1).await, Err(StoreError::Damaged(_))));
    }
}

pub async fn a_stored_bundle_with_a_missing_block_or_wrong_length_is_detected(store: Store) {
    let len = 3 * BLOCK + 10;
    write_bundle(&store, "b", &content(len)).await;
    for wrong in [len - 1, len + 1, len + BLOCK] {
        assert!(!store.has_bundle("b", wrong as u64).await.unwrap(), "{wrong}");
        assert!(matches!(read_bundle(&store, "b", wrong, 0, wrong).await, Err(StoreError::Damaged(_))), "{wrong}");
    }
    store.delete("b/000001").await.unwrap();
    assert!(!store.has_bundle("b", len as u64).await.unwrap());
    let error = read_bundle(&store, "b", len, 0, len).await.unwrap_err();
    assert!(matches!(&error, StoreError::NotFound(text) if text.contains("/b/000001")), "{error}");
    assert!(read_bundle(&store, "b", len, 2 * BLOCK, len).await.unwrap() == content(len)[2 * BLOCK..]);
}
