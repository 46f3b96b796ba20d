package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
)

// Confirm asks a question. Anything but yes, including an interrupt, means no.
func Confirm(ctx context.Context, stdin io.Reader, stderr io.Writer, question string) bool {
	fmt.Fprintf(stderr, "%s [y/N] ", EscapeFor(stderr, question))
	answer := make(chan string, 1)
	go func() { // a read from a terminal cannot be interrupted
		line, _ := bufio.NewReader(stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		return false
	case word := <-answer:
		return word == "y" || word == "yes"
	}
}

// AskBeforeDeleting adds --yes to a command. Without that flag, and if standard input is a terminal, the returned
// function asks its question, and fails unless the user agrees.
func AskBeforeDeleting(c *cobra.Command) (ask func(format string, args ...any) error) {
	yes := c.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	return func(format string, args ...any) error {
		stdin := c.InOrStdin()
		if *yes || !IsTerminal(stdin) || Confirm(c.Context(), stdin, c.ErrOrStderr(), fmt.Sprintf(format, args...)) {
			return nil
		}
		return errors.New("canceled; nothing was changed")
	}
}
