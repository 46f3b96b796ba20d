package definition

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
)

// Merge returns a definition that succeeds the whole copies of a topic's shares, which are in the order of the route.
// Newer versions win. Where versions cannot decide, as between independent shares, it chooses what keeps messages.
func Merge(copies []Copy) (Definition, error) {
	ranked := make([]*Definition, len(copies))
	for i := range copies {
		ranked[i] = &copies[i].Definition
	}
	if ranked[0].Version > 0 { // it was restored, so a follower of the same version may have later parts
		ranked = append(ranked[1:], ranked[0])
	}
	slices.SortStableFunc(ranked, func(a, b *Definition) int { return cmp.Compare(b.Version, a.Version) })
	newest := ranked[0]
	merged, groups := Definition{Version: newest.Version, Settings: newest.Settings}, map[string]Group{}
	for _, d := range ranked {
		var err error
		if d.Version == newest.Version {
			merged.Settings, err = widen(merged.Settings, d.Settings)
			if err != nil {
				return Definition{}, fmt.Errorf("merging topic settings: %w", err)
			}
		}
		for _, g := range d.Groups {
			merged.Version = max(merged.Version, g.ID)
			switch known, ok := groups[g.Name]; {
			case !ok && d != newest && g.ID != 0 && g.ID <= newest.Version: // the newest copy has seen its deletion
			case !ok || g.ID > known.ID:
				groups[g.Name] = g
			case known.ID == 0 && string(known.Settings) == "{}": // a consumer may have created it with the defaults
				known.Settings, err = harmless(g.Settings)
				if err != nil {
					return Definition{}, fmt.Errorf("merging the settings of group %q: %w", g.Name, err)
				}
				groups[g.Name] = known
			}
		}
	}
	merged.Version++
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		g := groups[name]
		g.ID = cmp.Or(g.ID, merged.Version)
		merged.Groups = append(merged.Groups, g)
	}
	return merged, nil
}

// settings is a JSON object of settings, which omits defaults.
type settings map[string]json.RawMessage

func (s settings) number(key string) uint64 {
	n, _ := strconv.ParseUint(string(s[key]), 10, 64) // 0 if it is absent
	return n
}

// widen returns the topic settings a, changed so that they keep and accept whatever b does.
func widen(a, b json.RawMessage) (json.RawMessage, error) {
	var wide, other settings
	if err := cmp.Or(json.Unmarshal(a, &wide), json.Unmarshal(b, &other)); err != nil {
		return nil, err
	}
	for _, key := range []string{"retention_ms", "retention_bytes", "retention_unread", "durability"} {
		if other[key] == nil { // the default is the safest value
			delete(wide, key)
		} else if wide[key] != nil && other.number(key) > wide.number(key) {
			wide[key] = other[key]
		}
	}
	if wide["retention_ms"] == nil && wide["retention_bytes"] == nil {
		delete(wide, "retention_unread")
	}
	if string(wide["durability"]) == `"memory"` {
		wide["durability"] = other["durability"]
	}
	if other.number("max_key_bytes") > wide.number("max_key_bytes") {
		wide["max_key_bytes"] = other["max_key_bytes"]
	}
	return json.Marshal(wide)
}

// harmless returns group settings without those that skip messages, stop deliveries or delete the group.
func harmless(text json.RawMessage) (json.RawMessage, error) {
	var s settings
	if err := json.Unmarshal(text, &s); err != nil {
		return nil, err
	}
	for _, key := range []string{"tags", "paused", "idle_expiry_ms", "max_age_ms"} {
		delete(s, key)
	}
	return json.Marshal(s)
}
