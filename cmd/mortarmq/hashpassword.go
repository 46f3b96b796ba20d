package main

import (
	"context"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/textio"
)

const maxPasswordBytes = 1024

// verifierRow is the result of hash-password.
type verifierRow struct {
	Verifier string `json:"verifier"`
}

func hashPasswordCommand(inv *invocation.Invocation) *cobra.Command {
	c := &cobra.Command{
		Use:   "hash-password",
		Short: "Print a password's SCRAM verifier for the auth file",
		Long: `Print the SCRAM verifier of a Kafka client's password, for a user's "scram" list in the broker's
auth_file. Each run uses a new random salt, so copy one result to all nodes.

The password is the first line of standard input, after any # comment lines. On a terminal, the command
asks for it.

Columns: verifier.`,
		Example: `  mortarmq hash-password < password.txt`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 { // the usual error would repeat the password
				return exit.Usagef("give the password on standard input, where other users cannot see it")
			}
			return nil
		},
	}
	mechanism := c.Flags().String("mechanism", access.SCRAMSHA512, "SCRAM-SHA-512 or SCRAM-SHA-256")
	c.RunE = cli.Action(func(ctx context.Context, _ []string) error {
		password, err := readPassword(ctx, inv)
		switch {
		case err != nil:
			return err
		case password == "" || len(password) > maxPasswordBytes:
			return exit.Usagef("the password must have 1 to %d bytes: give it on the first line of standard input",
				maxPasswordBytes)
		case !utf8.ValidString(password) || strings.ContainsAny(password, "\x00\r"):
			return exit.Usagef("the password is not one line of UTF-8 text: save it as UTF-8")
		case strings.TrimSpace(password) != password:
			inv.Note("warning: the white space around the password is part of it")
		}
		verifier, err := access.HashPassword(strings.ToUpper(*mechanism), password)
		if err != nil {
			return exit.Usagef("--mechanism: %w", err)
		}
		return invocation.PrintRow(inv, verifierRow{verifier})
	})
	return c
}

func readPassword(ctx context.Context, inv *invocation.Invocation) (string, error) {
	if inv.Interactive() {
		return inv.AskSecret(ctx, "password (input is hidden): ")
	}
	line, err := textio.TextLines(inv.Stdin, maxPasswordBytes).FirstSecret()
	if err != nil {
		return "", invocation.InputError(err)
	}
	return string(line), nil
}
