package config

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/internal/textio"
)

func TestReferenceConfig(t *testing.T) {
	template, err := os.ReadFile("testdata/config.md.in")
	if err != nil {
		t.Fatal(err)
	}
	defaults := Default()
	table := doctest.Header("Key", "Default", "Values", "Meaning")
	for _, s := range settings {
		value := display(s.field(&defaults))
		if s.key == "event_loops" {
			value = "by cores"
		} else if value != "none" {
			value = code(strings.ReplaceAll(value, ",", ", "))
		}
		table += doctest.Row(code(s.key), value, s.values, sentence(s.help))
	}
	page := strings.NewReplacer("{{settings}}", table, "{{limit}}", fmt.Sprint(textio.MaxFileSize>>20, " MiB")).Replace(string(template))
	doctest.Check(t, "docs/reference/config.md", page)

	example := regexp.MustCompile("(?s)```json(.*?)```").FindStringSubmatch(page)[1]
	if _, err := Parse([]string{"--config", fixture.File(t, "mortard.json", example)}, nil, io.Discard); err != nil {
		t.Errorf("the example is invalid: %v", err)
	}
	var help strings.Builder
	Parse([]string{"--help"}, nil, &help)
	for _, m := range regexp.MustCompile(`(?m)^  --(\S+)`).FindAllStringSubmatch(help.String(), -1) {
		if !strings.Contains(page, "`--"+m[1]) && !slices.Contains(settingKeys(), strings.ReplaceAll(m[1], "-", "_")) {
			t.Errorf("--%s is not documented", m[1])
		}
	}
}

func code(text string) string { return "`" + text + "`" }

// sentence turns a phrase into a sentence. It does not capitalize an identifier.
func sentence(text string) string {
	if first, _, _ := strings.Cut(text, " "); !strings.Contains(first, "_") {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return text + "."
}
