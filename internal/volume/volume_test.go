package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// memFS has each directory's entries. A name that is no key is a file.
type memFS map[string][]string

func (m memFS) List(dir string) ([]string, error) {
	if names, ok := m[dir]; ok {
		return slices.Sorted(slices.Values(names)), nil
	}
	if slices.Contains(m[path.Dir(dir)], path.Base(dir)) {
		return nil, syscall.ENOTDIR
	}
	return nil, fs.ErrNotExist
}

func (m memFS) Mkdir(dir string) error {
	if _, ok := m[dir]; ok || dir == "/" {
		return nil
	}
	m[dir] = nil
	return errors.Join(m.Mkdir(path.Dir(dir)), m.Create(dir))
}

func (m memFS) Create(p string) error {
	m[path.Dir(p)] = append(slices.Clone(m[path.Dir(p)]), path.Base(p))
	return nil
}

func (m memFS) Remove(p string) error {
	m[path.Dir(p)] = slices.DeleteFunc(slices.Clone(m[path.Dir(p)]), func(n string) bool { return n == path.Base(p) })
	return nil
}

func (m memFS) Rename(from, to string) error { return errors.Join(m.Remove(from), m.Create(to)) }
func (m memFS) Same(a, b string) bool        { return false }
func (m memFS) Older(a, b string) bool       { return false }
func (m memFS) SyncDir(string) error         { return nil }

const (
	root   = "/data"
	shards = 3
)

var served = Policy{Served: func() bool { return true }}

// fill does what recovery does. It writes no stamps, like the releases up to 0.4.0.
func (m memFS) fill() memFS {
	for i := range shards {
		journal := fmt.Sprint(Dir(root, i), "/journal/", i)
		m.Mkdir(journal)
		m.Mkdir(fmt.Sprint(Dir(root, i), "/ledger/", i))
		m.Remove(journal + "/mark")
		m.Create(journal + "/mark")
	}
	return m
}

func (m memFS) check(t *testing.T, p Policy) error {
	t.Helper()
	set, err := Read(m, root, shards)
	if err != nil {
		t.Fatal(err)
	}
	return set.Check(p)
}

// started returns a copy on which a broker has started.
func (m memFS) started(t *testing.T, rng *rand.Rand) memFS {
	t.Helper()
	m = maps.Clone(m)
	set, err := Read(m, root, shards)
	if err == nil {
		_, err = set.Adopt()
	}
	m.fill()
	if err == nil {
		err = set.Renew(rng.Uint64)
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// mount puts the tree at from of another file system at to. A root comes without its other shards.
func (m memFS) mount(to string, other memFS, from string) {
	m.Mkdir(to)
	maps.DeleteFunc(m, func(dir string, _ []string) bool { return strings.HasPrefix(dir, to+"/") })
	m[to] = nil
	for dir, names := range other {
		rest, ok := strings.CutPrefix(dir+"/", from+"/")
		if ok && !strings.HasPrefix(rest, shardPrefix) {
			m[path.Join(to, rest)] = slices.DeleteFunc(slices.Clone(names), func(n string) bool {
				return strings.HasPrefix(n, shardPrefix)
			})
		}
	}
}

// Every directory is, in turn, each shard of each of six data directories, or empty: 19³ combinations.
func TestCheck_AcceptsOnlyDirectoriesOfOneStart(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	released := memFS{}.fill()
	first := released.started(t, rng)
	second := first.started(t, rng)
	sources := []memFS{
		released, first, second, second.started(t, rng),
		first.started(t, rng),                    // a copy that was started separately
		released.started(t, rng).started(t, rng), // another broker
	}
	empty := len(sources) * shards
	for n := range (empty + 1) * (empty + 1) * (empty + 1) {
		picks := []int{n % (empty + 1), n / (empty + 1) % (empty + 1), n / (empty + 1) / (empty + 1)}
		m := memFS{}
		var wrong, blank []int // compared with the root
		for i, pick := range picks {
			if pick == empty {
				m.mount(Dir(root, i), nil, "")
				blank = append(blank, i)
				continue
			}
			m.mount(Dir(root, i), sources[pick/shards], Dir(root, pick%shards))
			if pick%shards != i || pick/shards != picks[0]/shards {
				wrong = append(wrong, i)
			}
		}
		if len(blank) == shards {
			continue // a new broker
		}
		for _, p := range []Policy{served, {Resyncs: true}} {
			err := m.check(t, p)
			refuse := len(wrong) > 0 || (len(blank) > 0 && !p.Resyncs)
			if errors.Is(err, ErrMismatch) != refuse {
				t.Fatalf("%v, resyncs %t: %v", picks, p.Resyncs, err)
			}
			if len(wrong) == 1 && !strings.Contains(err.Error(), Dir(root, wrong[0])+" ") {
				t.Fatalf("%v: the directory is not named: %v", picks, err)
			}
		}
	}
}

func TestCheck_SaysWhatIsWrong(t *testing.T) {
	const one, two = root + "/shard-1", root + "/shard-2"
	rng := rand.New(rand.NewPCG(2, 2))
	released := memFS{}.fill()
	old := released.started(t, rng)
	now, fork, foreign := old.started(t, rng), old.started(t, rng), released.started(t, rng)
	oldStamp := old[one][len(old[one])-1]
	for _, c := range []struct {
		want   string // "" if the directories are accepted
		base   memFS
		change func(memFS)
	}{
		{one + " holds the data of shard 2, which belongs in " + two, now, func(m memFS) { m.mount(one, now, two) }},
		{one + " holds the data of shard 2, which belongs in " + two, released, func(m memFS) { m.mount(one, now, two) }},
		{one + " is from start 1 of the broker, but /data is from start 2", now, func(m memFS) { m.mount(one, old, one) }},
		{"/data and " + one + " are from copies", now, func(m memFS) { m.mount(one, fork, one) }},
		{one + " and /data are from different brokers", now, func(m memFS) { m.mount(one, foreign, one) }},
		{one + " has no stamp but /data has one", now, func(m memFS) { m.mount(one, released, one) }},
		{one + " has files of several copies", now, func(m memFS) { m.Create(one + "/" + oldStamp) }},
		{one + " holds both its own data and", released, func(m memFS) { m.Mkdir(one + "/ledger/2") }},
		{one + " holds postgres instead of shard 1", now, func(m memFS) {
			m.mount(one, memFS{"/x": {"README", "postgres"}, "/x/postgres": nil}, "/x")
		}},
		{one + " is empty", now, func(m memFS) {
			m.mount(one, memFS{"/x": {lostFound, ".snapshot"}, "/x/.snapshot": nil}, "/x")
		}},
		{"", now, func(m memFS) { m.mount(one, memFS{"/x": {lostFound, "lost"}}, "/x") }},

		// Journals on devices of their own.
		{one + "/journal/1 is from start 1", now, func(m memFS) { m.mount(one+"/journal", old, one+"/journal") }},
		{"different brokers", now, func(m memFS) { m.mount(root+"/journal", foreign, root+"/journal") }},
		{one + " holds the journal of shard 2", released, func(m memFS) { m.mount(one+"/journal", now, two+"/journal") }},
		{"", now, func(m memFS) { m.mount(one+"/journal", nil, "") }}, // for recovery to judge
		{"", now, func(m memFS) { m.Mkdir(one + "/journal/2") }},      // a shared device
		{"", now, func(m memFS) { // it has outlived the shard's device
			m.mount(one, memFS{"/x": {"lost"}}, "/x")
			m.mount(one+"/journal", now, one+"/journal")
		}},
	} {
		m := maps.Clone(c.base)
		c.change(m)
		err := m.check(t, served)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("got %v, want %q", err, c.want)
		}
		if err == nil {
			if err := m.started(t, rng).check(t, served); err != nil {
				t.Errorf("after the next start: %v", err)
			}
		}
	}
}

func TestCheck_RefusesAnotherNumberOfShards(t *testing.T) {
	m := memFS{}.started(t, rand.New(rand.NewPCG(3, 3)))
	for _, n := range []int{shards - 1, shards + 1} {
		set, _ := Read(m, root, n)
		if err := set.Check(Policy{Resyncs: true}); err == nil || !strings.Contains(err.Error(), "with 3 shards") {
			t.Errorf("%d shards: %v", n, err)
		}
	}
}

func TestStamp_NamesAreFrozen(t *testing.T) {
	const name = "volume-1-of-3-00000000000000ab-7.00000000000000cd"
	for text, valid := range map[string]bool{
		name: true, name + "-8.00000000000000ef": true,
		name + "~": false, name + ".tmp": false, "volume-": false, "volume-1-of-3-ab-7.cd": false,
		strings.Replace(name, "1-of", "3-of", 1): false, strings.Replace(name, "of-3", "of-65", 1): false,
	} {
		if s := parseStamp(text); (s != nil) != valid {
			t.Errorf("%s: got %+v", text, s)
		}
	}
	if s := parseStamp(name); s.shard != 1 || s.shards != 3 || s.owner != 0xab || s.starts[0] != (start{7, 0xcd}) {
		t.Errorf("got %+v", s)
	}
}
