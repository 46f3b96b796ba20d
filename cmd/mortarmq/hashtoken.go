package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// digestRow is the result of hash-token.
type digestRow struct {
	SHA256 string `json:"sha256"`
}

func hashTokenCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "hash-token [TOKEN]",
		Short: "Print a token's digest for the broker's configuration",
		Long: `Print the SHA-256 digest of a token, for the broker's auth_file or auth_token_digests.

Without an argument, the token is the first line of standard input, which keeps it out of the process
list. A byte order mark, surrounding white space and # comment lines are skipped.

Columns: sha256.`,
		Example: `  mortarmq hash-token < token.txt`,
		Args:    cobra.MaximumNArgs(1),
	}
	c.RunE = cli.Action(func(ctx context.Context, args []string) error {
		token := ""
		switch {
		case len(args) == 1:
			token = args[0]
		case inv.Interactive():
			var err error
			if token, err = inv.AskSecret(ctx, "token (input is hidden): "); err != nil {
				return err
			}
		default:
			var err error
			if token, err = firstLineToken(inv); err != nil {
				return err
			}
		}
		switch {
		case token == "":
			return exit.Usagef("the token is empty: give one as the argument or on standard input")
		case len(token) > invocation.MaxTokenLen:
			return exit.Usagef("the token is longer than %d bytes", invocation.MaxTokenLen)
		}
		sum := sha256.Sum256([]byte(token))
		return invocation.PrintRow(inv, digestRow{hex.EncodeToString(sum[:])})
	})
	return c
}

// firstLineToken reads a token from the first line of standard input, as it is read from a token file. It may be binary.
func firstLineToken(inv *invocation.Invocation) (string, error) {
	line, err := textio.RawLines(textio.NewReader(inv.Stdin), invocation.MaxTokenLen+len("\r")).FirstSecret()
	if err != nil {
		return "", invocation.InputError(err)
	}
	if !textio.IsText(line) {
		inv.Note("warning: the input is not UTF-8 text and is hashed byte for byte; if it is text, save it as UTF-8")
	}
	return strings.TrimSpace(string(line)), nil
}
