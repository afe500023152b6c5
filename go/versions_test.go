package pinion

import "testing"

func TestAVersionGuardsALaterWrite(t *testing.T) {
	f := newFixture(t)
	keys := []string{f.key("kept"), f.key("deleted"), f.key("unused")}
	put := must(f.AtomicWrite(background, OpPut(keys[0], nil), OpPut(keys[1], nil)))
	deleted := must(f.AtomicWrite(background, OpDelete(keys[1])))
	read := must(f.Snapshot().GetVersioned(background, keys...))
	f.equal(read, []Versioned{{[]byte{}, put}, {nil, deleted}, {nil, 0}})
	for i, key := range keys {
		update := OpPut(key, []byte("new"), IfUnchangedSince(read[i].Version))
		must(f.AtomicWrite(background, update))
		f.fails(errorOf(f.AtomicWrite(background, update)), ErrConditionFailed)
	}
}

func TestTransactionsAndScansReturnVersions(t *testing.T) {
	f := newFixture(t)
	first := must(f.AtomicWrite(background, OpPut(f.key("a"), []byte("one"))))
	second := must(f.AtomicWrite(background, OpPut(f.key("b"), nil)))
	versions := func(it *Iterator) (all []Timestamp) {
		for it.Next() {
			all = append(all, it.Version())
		}
		f.ok(it.Err())
		return all
	}
	scan := f.Snapshot().Scan(background, Prefix(f.prefix), WithKeysOnly())
	f.equal(versions(scan), []Timestamp{first, second})

	tx := must(f.Begin(background))
	defer tx.Rollback()
	tx.Put(f.key("b"), []byte("own"))
	read := must(tx.GetVersioned(f.key("a"), f.key("b")))
	f.equal(read, []Versioned{{[]byte("one"), first}, {[]byte("own"), 0}})
	f.equal(versions(tx.Scan(Prefix(f.prefix))), []Timestamp{first, 0})
}
