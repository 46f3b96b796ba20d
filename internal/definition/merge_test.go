package definition

import (
	"fmt"
	"strings"
	"testing"
)

// share builds a copy from a version, topic settings, and groups written as "name id settings".
func share(version uint64, settings string, groups ...string) Copy {
	d := Definition{Version: version, Settings: []byte(settings)}
	for _, text := range groups {
		var g Group
		if _, err := fmt.Sscan(text, &g.Name, &g.ID, (*[]byte)(&g.Settings)); err != nil {
			panic(err)
		}
		d.Groups = append(d.Groups, g)
	}
	return Copy{Definition: d}
}

func TestMerge_PrefersNewerVersionsAndOtherwiseKeepsMessages(t *testing.T) {
	for name, c := range map[string]struct {
		copies []Copy
		want   string
	}{
		"the longer retention": {[]Copy{
			share(0, `{"retention_bytes":9,"retention_ms":1000,"retention_unread":"delete"}`),
			share(0, `{"retention_bytes":5,"retention_ms":2000}`),
		}, `1 {"retention_bytes":9,"retention_ms":2000}`},
		"no limit": {[]Copy{
			share(0, `{"retention_ms":1000,"retention_unread":"delete"}`),
			share(0, `{"retention_bytes":5,"retention_unread":"delete"}`),
		}, `1 {}`},
		"the stronger durability and longer keys": {[]Copy{
			share(0, `{"durability":"memory","index":true}`), share(0, `{"durability":"local","max_key_bytes":300}`),
		}, `1 {"durability":"local","index":true,"max_key_bytes":300}`},
		"all groups": {[]Copy{
			share(0, `{}`, `a 0 {"ordered":true}`), share(0, `{}`, `a 0 {"lease_ms":5000}`, `b 0 {"tags":["x"]}`),
		}, `1 {}, a 1 {"ordered":true}, b 1 {"tags":["x"]}`},
		"defaults are replaced, but not by a filter": {[]Copy{
			share(0, `{}`, `a 0 {}`), share(0, `{}`, `a 0 {"ordered":true,"paused":true,"tags":["x"]}`),
		}, `1 {}, a 1 {"ordered":true}`},
		"a follower that is newer than the backup": {[]Copy{
			share(3, `{}`, `again 2 {}`, `deleted 3 {}`), share(6, `{"retention_ms":1000}`, `again 6 {"shared":true}`),
		}, `7 {"retention_ms":1000}, again 6 {"shared":true}`},
		"parts of later versions": {[]Copy{
			share(3, `{}`, `a 2 {}`), share(3, `{}`, `a 2 {"paused":true}`), share(2, `{}`, `a 2 {}`, `b 5 {}`),
		}, `6 {}, a 2 {"paused":true}, b 5 {}`},
		"an independent share adds only groups": {[]Copy{
			share(4, `{"retention_ms":1000}`, `a 2 {}`), share(0, `{}`, `a 0 {"ordered":true}`, `b 0 {}`),
		}, `5 {"retention_ms":1000}, a 2 {}, b 5 {}`},
	} {
		d, err := Merge(c.copies)
		parts := []string{fmt.Sprintf("%d %s", d.Version, d.Settings)}
		for _, g := range d.Groups {
			parts = append(parts, fmt.Sprintf("%s %d %s", g.Name, g.ID, g.Settings))
		}
		if got := strings.Join(parts, ", "); got != c.want || err != nil {
			t.Errorf("%s: got %s, %v\nwant %s", name, got, err, c.want)
		}
	}
}
