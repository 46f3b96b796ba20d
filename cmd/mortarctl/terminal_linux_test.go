package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/cli/clitest"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

func TestTopicsDelete_AsksOnATerminal(t *testing.T) {
	keyboard, terminal := clitest.OpenTerminal(t)
	fmt.Fprintln(keyboard, "n")
	var stderr strings.Builder
	root := new(app).root()
	root.SetIn(terminal)
	root.SetErr(&stderr)
	_, err := execute(t.Context(), root, []string{"topics", "delete", "orders"})
	if exit.Code(err) != exit.Local || !strings.Contains(stderr.String(), `spread topic "orders"`) {
		t.Errorf("got %v after the question %q", err, stderr.String())
	}
}
