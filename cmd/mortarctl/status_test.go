package main

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
)

func TestProblems_NameAnExtensionThatWaitsForADeadGroup(t *testing.T) {
	for health, want := range map[control.Health]bool{control.Up: false, control.Down: true} {
		r := &control.Registry{
			Groups: map[string]control.Group{"g": {Name: "g", Health: health}},
			Topics: map[string]control.Topic{"t": {Name: "t", Growing: "g"}},
		}
		if got := strings.Join(problemsOf(r, []string{"controller"}), "\n"); strings.Contains(got, `"t" waits for replica group "g"`) != want {
			t.Errorf("the group is %s: %q", health, got)
		}
	}
}
