package httpapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// stated is what the OpenAPI document says of a setting. The settings reference has the same source.
type stated struct {
	Type                 any
	Enum                 []any
	Default              json.RawMessage
	Minimum, Maximum     *big.Int
	MinLength, MaxLength int
	MinItems, MaxItems   int
	Not, Items           *stated
	AnyOf                []*stated
	Properties           map[string]*stated
	MaxBytes             int    `json:"x-max-bytes"`
	Changeable           string `json:"x-changeable"`
	KafkaConfig          string `json:"x-kafka-config"`
}

func (s *stated) is(kind string) bool { return strings.Contains(fmt.Sprint(s.Type), kind) }

// edges returns, as JSON, the values just inside and just outside of the stated limits.
func (s *stated) edges() (inside, outside []string) {
	plus := func(n *big.Int, d int64) string { return new(big.Int).Add(n, big.NewInt(d)).String() }
	text := func(n int) string { return `"` + strings.Repeat("x", n) + `"` }
	switch {
	case s.AnyOf != nil:
		for _, form := range s.AnyOf {
			in, out := form.edges()
			inside, outside = append(inside, in...), append(outside, out...)
		}
	case s.Enum != nil:
		for _, word := range s.Enum {
			if word != nil {
				inside = append(inside, fmt.Sprintf("%q", word))
			}
		}
		outside = []string{`"other"`, "1"}
	case s.is("boolean"):
		return []string{"false", "true"}, []string{`"true"`, "1"}
	case s.is("integer"):
		inside = []string{plus(s.Minimum, 0)}
		outside = []string{plus(s.Minimum, -1), plus(s.Maximum, 1), `"1000"`, "1000.5"}
		if gap := s.Not; gap != nil {
			inside = append(inside, plus(gap.Maximum, 1))
			outside = append(outside, plus(gap.Minimum, 0), plus(gap.Maximum, 0))
		}
		inside = append(inside, plus(s.Maximum, 0))
	case s.is("string"):
		return []string{text(s.MinLength), text(s.MaxLength)}, []string{text(s.MinLength - 1), text(s.MaxLength + 1)}
	case s.is("array"):
		return s.listEdges()
	case s.is("object"):
		// This config takes a list of partition:broker, with numbers of any length.
		const name = "leader.replication.throttled.replicas"
		sized := func(n int) string { return fmt.Sprintf(`{%q:"0:%0*d"}`, name, n-len(name+"=0:\n"), 0) }
		inside = []string{"{}", sized(s.MaxBytes)}
		outside = []string{sized(s.MaxBytes + 1), `{"no.such.config":"1"}`, `{"flush.ms":1}`}
	}
	return inside, outside
}

func (s *stated) listEdges() (inside, outside []string) {
	in, out := s.Items.edges()
	for _, item := range in {
		inside = append(inside, "["+item+"]")
	}
	for _, item := range out {
		outside = append(outside, "["+item+"]")
	}
	// list returns n distinct items. As strings they have width bytes, and the first one has extra more.
	list := func(n, width, extra int) string {
		items := make([]string, n)
		for i := range items {
			if items[i] = fmt.Sprint(1000 + i); s.Items.is("string") {
				items[i], extra = fmt.Sprintf(`"%0*d"`, width+extra, i), 0
			}
		}
		return "[" + strings.Join(items, ",") + "]"
	}
	inside = append(inside, list(s.MinItems, 2, 0), list(s.MaxItems, 2, 0))
	outside = append(outside, list(s.MaxItems+1, 2, 0))
	if s.MinItems > 0 {
		outside = append(outside, list(s.MinItems-1, 2, 0))
	}
	if width, rest := s.MaxBytes/s.MaxItems, s.MaxBytes%s.MaxItems; s.MaxBytes > 0 {
		inside = append(inside, list(s.MaxItems, width, rest))
		outside = append(outside, list(s.MaxItems, width, rest+1))
	}
	return inside, outside
}

// needs has the other settings that a value goes with.
var needs = map[string]string{
	`"retention_unread":"delete"`: `,"retention_ms":1000`,
	`"retention_unread":null`:     `,"retention_ms":null`,
	`"max_attempts":0`:            `,"ordered":true`,
	`"retry":"list"`:              `,"retry_delays_ms":[10]`,

	`"max_in_flight":65535`:         `,"shared":true`,
	`"max_rate_per_minute":6000000`: `,"shared":true`,
}

// createdAs has the request that creates the kind of group to which a setting applies.
var createdAs = map[string]string{
	"max_in_flight": settingsBody("shared", "true"), "max_rate_per_minute": settingsBody("shared", "true"),
}

func settingsBody(name, value string) string {
	member := fmt.Sprintf("%q:%s", name, value)
	return `{"settings":{` + member + needs[member] + "}}"
}

// settingsOwner makes topics or groups to try settings on.
type settingsOwner struct {
	caller
	prefix       string
	made         int
	create, edit map[string]*stated
}

func (o *settingsOwner) unusedName() string {
	o.made++
	return fmt.Sprint(o.prefix, o.made)
}

func (o *settingsOwner) with(body string) string {
	o.t.Helper()
	name := o.unusedName()
	o.ok("PUT "+name, body, "result=created")
	return name
}

// shows returns the part of a response that the settings decide.
func (o *settingsOwner) shows(name string) string {
	o.t.Helper()
	var fields map[string]any
	check(o.t, json.Unmarshal([]byte(o.ok("GET "+name, "").body), &fields))
	if settings, ok := fields["settings"]; ok {
		return fmt.Sprint(settings)
	}
	maps.DeleteFunc(fields, func(field string, _ any) bool { return o.create[field] == nil && field != "compaction" })
	return fmt.Sprint(fields)
}

func forTopicsAndGroups(t *testing.T, test func(t *testing.T, o *settingsOwner)) {
	t.Parallel()
	d := start(t, map[string]any{"partition_default_count": 1})
	var document struct {
		Components struct{ Schemas map[string]json.RawMessage }
	}
	c := callerOf(t, d, "")
	check(t, json.Unmarshal([]byte(c.ok("GET openapi.json", "").body), &document))
	c.ok("PUT topics/t", "")
	for kind, prefix := range map[string]string{"Topic": "topics/t", "Group": "topics/t/groups/g"} {
		t.Run(kind, func(t *testing.T) {
			var create, edit stated
			check(t, json.Unmarshal(document.Components.Schemas["New"+kind+"Settings"], &create))
			check(t, json.Unmarshal(document.Components.Schemas[kind+"SettingsPatch"], &edit))
			test(t, &settingsOwner{
				caller: callerOf(t, d, ""), prefix: prefix, create: create.Properties, edit: edit.Properties,
			})
		})
	}
}

func TestSettings_TheBrokerHasExactlyTheStatedNames(t *testing.T) {
	forTopicsAndGroups(t, func(t *testing.T, o *settingsOwner) {
		_, known, _ := strings.Cut(o.send("PUT "+o.unusedName(), settingsBody("other", "1")).get("detail"), "(known: ")
		known, _, _ = strings.Cut(known, ")")
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(o.create)), func(name string) bool {
			return name == "start" || name == "retry_delays_ms" // the HTTP API translates these
		})
		if known != strings.Join(want, ", ") {
			t.Errorf("the broker knows %q, and the document has %q", known, want)
		}
	})
}

func TestSettings_TheBrokerAcceptsExactlyTheStatedValues(t *testing.T) {
	forTopicsAndGroups(t, func(t *testing.T, o *settingsOwner) {
		for name, s := range o.create {
			inside, outside := s.edges()
			if len(inside) < 2 || len(outside) < 2 {
				t.Errorf("%s has no limits to try", name)
			}
			for _, value := range inside {
				o.with(settingsBody(name, value))
			}
			for _, value := range outside {
				o.refused("PUT "+o.unusedName(), settingsBody(name, value), http.StatusUnprocessableEntity, "")
			}
			existing := o.with(createdAs[name])
			_, outside = o.edit[name].edges()
			for _, value := range outside {
				o.refused("PATCH "+existing, settingsBody(name, value), http.StatusUnprocessableEntity, "")
			}
		}
	})
}

func TestSettings_ChangeAsStated(t *testing.T) {
	forTopicsAndGroups(t, func(t *testing.T, o *settingsOwner) {
		for name, s := range o.edit {
			if s.Changeable == "" { // another form of retry
				continue
			}
			inside, _ := s.edges()
			set, unset := settingsBody(name, inside[len(inside)-1]), settingsBody(name, "null")
			accepts := func(owner, body string) bool { return o.send("PATCH "+owner, body).status == http.StatusOK }
			owner, got := o.with(createdAs[name]), "yes"
			defaults := o.shows(owner)
			switch {
			case !accepts(owner, set):
				got = "no"
			case o.shows(owner) != o.shows(o.with(set)):
				got = "with another result than at creation"
			case name == "shared" && !accepts(owner, unset) && !accepts(o.with(settingsBody("lease_ms", "5000")), set):
				got = "if it has no settings"
			case !accepts(owner, unset):
				got = "raise only"
			case o.shows(owner) != defaults && name != "compact": // a topic remembers that it was compacted
				got = "but null does not restore the default"
			case name == "ordered" && !accepts(o.with(settingsBody("shared", "true")), set):
				got = "unless shared"
			}
			if got != s.Changeable {
				t.Errorf("%s can change: %s; the document says: %s", name, got, s.Changeable)
			}
		}
	})
}

func TestSettings_HaveTheStatedDefaultsAndKafkaNames(t *testing.T) {
	forTopicsAndGroups(t, func(t *testing.T, o *settingsOwner) {
		defaults := o.shows(o.with(""))
		for name, s := range o.create {
			if field, ok := strings.CutPrefix(name, "compact_"); ok { // shown only on a compacted topic
				o.ok("GET "+o.with(settingsBody("compact", "true")), "", "compaction."+field+"="+string(s.Default))
			} else if s.Default != nil {
				if got := o.shows(o.with(settingsBody(name, string(s.Default)))); got != defaults {
					t.Errorf("%s=%s gives %s, but the defaults are %s", name, s.Default, got, defaults)
				}
			}
			if s.KafkaConfig != "" && s.is("integer") {
				native := o.shows(o.with(settingsBody(name, "60000")))
				kafka := o.shows(o.with(settingsBody("kafka", fmt.Sprintf(`{%q:"60000"}`, s.KafkaConfig))))
				if native != kafka || native == defaults {
					t.Errorf("%s gives %s, and %s gives %s", name, native, s.KafkaConfig, kafka)
				}
			}
		}
	})
}
