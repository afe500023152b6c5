package pinion

import (
	"hash/maphash"
	"strings"
	"testing"
)

func addressesOf(l candidates) string {
	var all []string
	for _, c := range l {
		all = append(all, c.address)
	}
	return strings.Join(all, " ")
}

func TestAFailoverGoesOnInTheOrderAndAReturnGoesBack(t *testing.T) {
	f := fixture{t: t}
	o := order{given: []string{"a:1", "b:1", "c:1"}}
	used := endpoint{address: "b:1", socket: "127.0.0.2:1"}
	f.equal(addressesOf(o.after(endpoint{}, 0)[1]), "a:1 b:1 c:1")
	// The name of the endpoint in use stands for its later endpoints first, and then for the rest.
	f.equal(addressesOf(o.after(used, 7)[1]), "b:1 c:1 a:1 b:1")
	f.equal(addressesOf(o.before(used, 7)), "a:1 b:1")

	o.learned = []learnedStore{{9, "x:1"}, {7, "y:1"}, {8, "z:1"}}
	f.equal(addressesOf(o.after(used, 7)[0]), "z:1 x:1 y:1")
	f.equal(addressesOf(o.before(used, 7)), "x:1 y:1 a:1 b:1")
	f.equal(addressesOf(o.before(endpoint{address: "y:1", isLearned: true}, 7)), "x:1")
	f.equal(addressesOf(o.before(endpoint{address: "y:1"}, 7)), "x:1")
	f.equal(addressesOf(o.before(used, 6)), "x:1 y:1 z:1 a:1 b:1")
}

func TestTheEndpointsOfANameAreRankedByFamilyAndSalt(t *testing.T) {
	f := fixture{t: t}
	sockets := []string{"127.0.0.1:1", "[::1]:1", "127.0.0.2:1", "127.0.0.3:1"}
	firsts := map[string]bool{}
	for i := 0; i < 200; i++ {
		o := order{salt: maphash.MakeSeed()}
		all := o.ranked(candidate{}, sockets)
		firsts[all[0].socket] = true
		f.equal(all[3].socket, "[::1]:1")
		f.equal(o.ranked(candidate{before: all[1].socket}, sockets), all[:1])
		f.equal(o.ranked(candidate{after: all[1].socket}, sockets), all[2:])
	}
	f.equal(len(firsts), 3)
}
