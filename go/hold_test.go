package pinion

import "testing"

func TestAHeldSnapshotReadsLikeATransaction(t *testing.T) {
	f := newFixture(t)
	read := func(reader Reader) []any {
		versions := must(reader.GetVersioned(f.key("a"), f.key("b")))
		return []any{must(reader.Get(f.key("a"))), versions, f.pairs(reader.Scan(Prefix(f.prefix)))}
	}
	put := must(f.AtomicWrite(background, OpPut(f.key("a"), []byte("old"))))
	tx := must(f.Begin(background))
	defer tx.Rollback()
	expected := read(tx)
	now := must(f.HoldSnapshot(background))
	must(f.AtomicWrite(background, OpDelete(f.key("a")), OpPut(f.key("b"), nil)))
	past := must(f.HoldSnapshot(background, AtTimestamp(put)))
	f.equal(past.Timestamp(), put)
	for _, snapshot := range []*Snapshot{now, past} {
		f.equal(read(snapshot.Reader(background)), expected)
		f.ok(snapshot.Release(background))
		f.ok(snapshot.Release(background))
	}
	future := errorOf(f.HoldSnapshot(background, AtTimestamp(1<<63)))
	f.equal(f.fails(future, ErrStore).Kind, "fromFuture")
}
