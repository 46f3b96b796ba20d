package apidoc

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/doctest"
)

func TestReferenceSettings(t *testing.T) {
	template, err := os.ReadFile("testdata/settings.md.in")
	if err != nil {
		t.Fatal(err)
	}
	topics := doctest.Header("Name", "Type", "Default", "Limits", "Can change", "Flag", "Kafka config", "Meaning")
	for _, s := range topicSettings {
		topics += doctest.Row(append(s.cells(), code(s.kafka), s.meaning)...)
	}
	groups := doctest.Header("Name", "Type", "Default", "Limits", "Can change", "Flag", "Meaning")
	for _, s := range groupSettings {
		groups += doctest.Row(append(s.cells(), s.meaning)...)
	}
	page := strings.NewReplacer("{{topics}}\n", topics, "{{groups}}\n", groups).Replace(string(template))
	doctest.Check(t, "docs/reference/settings.md", page)
}

func (s *setting) cells() []string {
	fallback, flag := s.unset, ""
	if s.fallback != nil {
		fallback = code(fmt.Sprint(s.fallback))
	}
	if s.flag != "" {
		flag = code("--" + s.flag)
	}
	return []string{code(s.name), s.values.kind, fallback, s.values.limits, string(s.change), flag}
}

func code(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}

// The command line is another program, so this reads its generated reference.
func TestSettings_NameTheFlagsOfTheCommandLine(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(doctest.Root(t), "docs/reference/cli.md"))
	if err != nil {
		t.Fatal(err)
	}
	has := func(command, flag string) bool {
		_, section, _ := strings.Cut(string(page), "\n## mortarmq "+command+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		for line := range strings.Lines(section) {
			cell, _, _ := strings.Cut(line, " | ")
			if strings.HasPrefix(cell, "| ") && strings.Contains(strings.ReplaceAll(cell, "`", " "), " --"+flag+" ") {
				return true
			}
		}
		return false
	}
	for kind, settings := range map[string][]setting{"topics": topicSettings, "groups": groupSettings} {
		for _, s := range settings {
			if s.flag == "" {
				continue
			}
			create, update := has(kind+" create", s.flag), has(kind+" update", s.flag)
			byUpdate := s.change != fixed && s.change != ifUndeclared // create also declares an existing group
			if !create || update != byUpdate {
				t.Errorf("--%s (can change: %s) is in create: %t, in update: %t", s.flag, s.change, create, update)
			}
		}
	}
}
