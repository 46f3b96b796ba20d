package upgrade

import (
	"fmt"
	"slices"
	"strings"
)

// A shell runs the deployment's command line. Each @ in a command stands for the prefix of a dataset's names.
type shell struct{ prefix string }

func (s shell) run(d *deployment, command string) string {
	d.t.Helper()
	return d.cli(d.tools, strings.ReplaceAll(command, "@", s.prefix)).output(d.t)
}

// want checks a command's whole output.
func (s shell) want(d *deployment, command, want string) {
	d.t.Helper()
	if got := s.run(d, command); got != want {
		d.t.Errorf("%s (@ is %s): got %q, want %q", command, s.prefix, got, want)
	}
}

// wantLines checks the lines of a command's output, in any order.
func (s shell) wantLines(d *deployment, command string, want ...string) {
	d.t.Helper()
	if err := sameLines(s.run(d, command), want); err != nil {
		d.t.Errorf("%s (@ is %s): %v", command, s.prefix, err)
	}
}

// wantParts checks that a command's output contains each part.
func (s shell) wantParts(d *deployment, command string, parts ...string) {
	d.t.Helper()
	got := s.run(d, command)
	for _, part := range parts {
		if !strings.Contains(got, part) {
			d.t.Errorf("%s (@ is %s): got %q, which lacks %q", command, s.prefix, got, part)
		}
	}
}

func sameLines(output string, want []string) error {
	got := slices.Sorted(strings.SplitSeq(strings.TrimSuffix(output, "\n"), "\n"))
	if want = slices.Sorted(slices.Values(want)); !slices.Equal(got, want) {
		return fmt.Errorf("got %q, want %q", got, want)
	}
	return nil
}
