package pinion

// Pages double, so a caller who stops early fetches little in vain. The store bounds their bytes.
const (
	firstPagePairs = 1024
	pagePairsMax   = 8192
)

// A KeyValue is a key and its value.
type KeyValue struct {
	Key   string
	Value []byte
}

// An Iterator reads a range, and asks for each page when it needs it. It needs no closing,
// and is not safe for concurrent use.
//
//	pairs := client.Scan(ctx, pinion.Prefix("user/"))
//	for pairs.Next() {
//		fmt.Println(pairs.Key(), pairs.Value())
//	}
//	return pairs.Err()
type Iterator struct {
	read    pageReader
	query   pageQuery
	isLast  bool
	page    []scanned
	current scanned
	err     error
}

type scanned struct {
	KeyValue
	version Timestamp
}

type pageQuery struct {
	Range
	limit             uint32
	reverse, keysOnly bool
	// How many pairs the iterator may still return.
	left int
}

// A pageReader returns a page, and the key at which the range goes on, which is empty at its end.
type pageReader func(pageQuery) (pairs []scanned, resumeKey string, err error)

func newIterator(keys Range, opts []Option, read pageReader) *Iterator {
	o, err := parseOptions("Scan", scanOptions, opts)
	if err == nil {
		err = keys.check()
	}
	if err != nil {
		return &Iterator{err: err}
	}
	query := pageQuery{keys, firstPagePairs / 2, o.reverse, o.keysOnly, o.limit}
	return &Iterator{read: read, query: query}
}

// Next moves to the next pair. It returns false at the end, and after an error.
func (it *Iterator) Next() bool {
	it.current = scanned{}
	for it.err == nil && it.query.left > 0 {
		if len(it.page) > 0 {
			it.current, it.page = it.page[0], it.page[1:]
			it.current.Value = present(it.current.Value)
			it.query.left--
			return true
		}
		if it.isLast || it.query.isEmpty() {
			break
		}
		it.readPage()
	}
	return false
}

// Key returns the key of the current pair.
func (it *Iterator) Key() string { return it.current.Key }

// Value returns the value of the current pair, which the caller may keep.
func (it *Iterator) Value() []byte { return it.current.Value }

// Version returns the version of the current transactional key, as in [Versioned]. It is 0 for a
// raw key.
func (it *Iterator) Version() Timestamp { return it.current.version }

// Err returns the error that has ended the iteration, or nil.
func (it *Iterator) Err() error { return it.err }

func (it *Iterator) readPage() {
	doubled := clamp(2*int(it.query.limit), 1, pagePairsMax)
	it.query.limit = uint32(clamp(it.query.left, 1, doubled))
	var resumeKey string
	it.page, resumeKey, it.err = it.read(it.query)
	switch q := &it.query; {
	case it.err != nil || resumeKey == "":
		it.isLast = true
	case q.reverse && (q.End == "" || resumeKey < q.End):
		q.End = resumeKey
	case !q.reverse && resumeKey > q.Start:
		q.Start = resumeKey
	default:
		it.err = errNoProgress
	}
}

var errNoProgress = newError(ErrProtocol, "a page ends no later than it begins")
