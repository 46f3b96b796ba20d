package metadata

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestGroupSettings_SharedAndTagsHaveOneStoredForm(t *testing.T) {
	s, err := ParseGroupSettings([]byte(`{"tags":["b","\u003c\"\\é","b"],"shared":true,"paused":true,"max_members":70}`))
	const want = `{"max_members":70,"paused":true,"shared":true,"tags":["<\"\\é","b"]}`
	if got := string(s.AppendJSON(nil)); err != nil || got != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
	for _, bad := range []string{
		`{"max_age_ms":999}`, `{"shared":true,"broadcast":true}`, `{"shared":true,"strategy":"circle"}`, `{"shared":true,"handover_ms":1000}`,
		`{"max_members":-1}`, `{"max_members":65536}`, `{"tags":"a"}`, `{"tags":[""]}`, `{"tags":["a\u001b"]}`, "{\"tags\":[\"\xff\"]}",
		`{"tags":["` + strings.Repeat("x", 256) + `"]}`,
	} {
		if _, err := ParseGroupSettings([]byte(bad)); !errors.Is(err, protocol.CodeGroupExistsMismatch) {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestGroupSettings_TheLargestFilterFitsTheLog(t *testing.T) {
	var tags []string
	var delays []int64
	for i := range MaxFilterTags {
		tags = append(tags, strings.NewReplacer("0", `"`, "1", `\`).Replace(fmt.Sprintf("%0*b", MaxFilterBytes/MaxFilterTags, i)))
		delays = append(delays, MaxRetryDelay.Milliseconds())
	}
	parse := func() (GroupSettings, error) {
		text, err := json.Marshal(map[string]any{"tags": tags, "retry": delays})
		if err != nil {
			t.Fatal(err)
		}
		return ParseGroupSettings(text)
	}
	const otherKeys = 256
	if s, err := parse(); err != nil || len(s.AppendJSON(nil))+otherKeys > maxSettingsLen {
		t.Errorf("%d bytes, %v", len(s.AppendJSON(nil)), err)
	}
	tags[0] += "x"
	if _, err := parse(); err == nil {
		t.Error("a filter beyond the limit was accepted")
	}
}

func TestCheckNewTags_RefusesExpressionsUnlessTheyAreStored(t *testing.T) {
	for _, tag := range []string{"*", " * ", "paid || sent", "paid||sent", " b", "b "} {
		if CheckNewTags([]string{"a", tag}, []string{"a"}) == nil {
			t.Errorf("%q is accepted as a new tag", tag)
		}
		s, err := ParseGroupSettings([]byte(`{"tags":["` + tag + `"]}`))
		if err != nil || len(s.Tags) != 1 || s.Tags[0] != tag || CheckNewTags([]string{"a", tag}, s.Tags) != nil {
			t.Errorf("the stored tag %q is read as %q, %v, or refused", tag, s.Tags, err)
		}
	}
	if err := CheckNewTags([]string{"a*", "a|b", "a b"}, nil); err != nil {
		t.Error(err)
	}
}
