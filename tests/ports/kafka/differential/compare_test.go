package differential

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// notCompared are the fields whose content is each broker's own business.
var notCompared = []string{"Version", "UnknownTags", "ThrottleMillis", "ErrorMessage", "Documentation"}

// keyFields identify an element of a list, so that the order of topics, partitions and the like does not matter.
// Elements without such a field, as records are, are identified by their position.
var keyFields = []string{"Topic", "Group", "MemberID", "ResourceName", "Name", "Partition", "ApiKey", "TransactionalID"}

const absent = "absent"

// tree is a message or a part of it: either a value or named children.
type tree struct {
	name, value string
	children    []*tree
}

func (t *tree) child(name string) *tree {
	if i := slices.IndexFunc(t.children, func(c *tree) bool { return c.name == name }); i >= 0 {
		return t.children[i]
	}
	return &tree{name: name, value: absent}
}

func (t *tree) String() string {
	if t.value != "" {
		return t.value
	}
	parts := make([]string, len(t.children))
	for i, c := range t.children {
		parts[i] = c.name + ":" + c.String()
	}
	return "{" + strings.Join(parts, " ") + "}"
}

// treeBuilder converts messages to trees.
type treeBuilder struct {
	// batches, if set, decodes the fields that hold record batches.
	batches func([]byte) any
	// prefix is left out of names.
	prefix string
}

func (b treeBuilder) build(name string, v reflect.Value) *tree {
	t := &tree{name: name}
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			return b.build(name, v.Elem())
		}
		t.value = "null"
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Type().Field(i).Name; !slices.Contains(notCompared, field) {
				t.children = append(t.children, b.build(field, v.Field(i)))
			}
		}
	case reflect.Slice:
		switch {
		case v.Type().Elem().Kind() != reflect.Uint8:
			t.children = b.elements(v)
		case b.batches != nil && (name == "Records" || name == "RecordBatches"):
			return b.build("Batches", reflect.ValueOf(b.batches(v.Bytes())))
		case v.IsNil():
			t.value = "null"
		default:
			t.value = b.quote(string(v.Bytes()))
		}
	case reflect.Array:
		id := v.Interface().([16]byte)
		t.value = b.quote(strings.TrimRight(string(id[:]), "\x00"))
	case reflect.String:
		t.value = b.quote(v.String())
	default:
		t.value = fmt.Sprint(v.Interface())
	}
	return t
}

func (b treeBuilder) elements(list reflect.Value) (elements []*tree) {
	seen := map[string]int{}
	for i := range list.Len() {
		e, key := b.build("", list.Index(i)), fmt.Sprint(i)
		for _, field := range slices.Concat(keyFields, []string{"TopicID"}) {
			if value := e.child(field).value; value != absent && value != `""` && value != "null" {
				key = strings.Trim(value, `"`)
				break
			}
		}
		earlier := slices.IndexFunc(elements, func(t *tree) bool { return t.name == "["+key+"]" })
		if earlier >= 0 && continues(e) {
			first := elements[earlier].child("Partitions")
			first.children = append(first.children, e.child("Partitions").children...)
			continue
		}
		if seen[key]++; seen[key] > 1 {
			key += fmt.Sprintf(" (%d)", seen[key])
		}
		e.name = "[" + key + "]"
		elements = append(elements, e)
	}
	return elements
}

// continues reports whether e only groups partitions. A response may spread a topic's partitions over several such.
func continues(e *tree) bool {
	return e.child("Partitions").value != absent && e.child("ErrorCode").value == absent
}

func (b treeBuilder) quote(s string) string {
	if b.prefix != "" {
		s = strings.ReplaceAll(s, b.prefix, "")
	}
	if len(s) > 64 {
		return fmt.Sprintf("(%d bytes, %.4x)", len(s), sha256.Sum256([]byte(s)))
	}
	return fmt.Sprintf("%q", s)
}

// difference is one field on which the brokers disagree.
type difference struct{ field, kafka, ours string }

// compare lists the differences. Next to an error code other than 0 only a leader hint is compared, since clients
// ignore the rest.
func compare(path string, kafka, ours *tree) (found []difference) {
	if kafka.value != "" || ours.value != "" {
		if kafka.value != ours.value {
			found = append(found, difference{cmp.Or(path, "response"), kafka.String(), ours.String()})
		}
		return found
	}
	names := []string{"ErrorCode"}
	if k, o := kafka.child("ErrorCode").value, ours.child("ErrorCode").value; k == o && (k == "0" || k == absent) {
		names = nil
		for _, c := range slices.Concat(kafka.children, ours.children) {
			if !slices.Contains(names, c.name) {
				names = append(names, c.name)
			}
		}
	} else if k == o {
		names = append(names, "CurrentLeader")
	}
	for _, name := range names {
		inner := path + name
		if path != "" && name[0] != '[' {
			inner = path + "." + name
		}
		found = append(found, compare(inner, kafka.child(name), ours.child(name))...)
	}
	return found
}

func TestCompare(t *testing.T) {
	type partition = kmsg.ProduceResponseTopicPartition
	for _, c := range []struct {
		name        string
		kafka, ours []partition
		want        string
	}{
		{"order does not matter", []partition{{Partition: 1}, {}}, []partition{{}, {Partition: 1}}, "[]"},
		{"messages do not matter", []partition{{ErrorMessage: new("a")}}, []partition{{}}, "[]"},
		{"an offset", []partition{{BaseOffset: 4}}, []partition{{BaseOffset: 5}}, "[{[0].BaseOffset 4 5}]"},
		{"a code hides the rest", []partition{{ErrorCode: 45}}, []partition{{BaseOffset: 5}}, "[{[0].ErrorCode 45 0}]"},
		{"a missing element", []partition{{}}, nil, "[{[0] {Partition:0 "},
		{"a repeated element", []partition{{}}, []partition{{}, {}}, "[{[0 (2)] absent {Partition:0 "},
	} {
		var b treeBuilder
		got := fmt.Sprint(compare("", b.build("", reflect.ValueOf(c.kafka)), b.build("", reflect.ValueOf(c.ours))))
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
