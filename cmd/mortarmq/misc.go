package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/internal/version"
)

// maxTokenLen is how long a token may be on the wire, in bytes.
const maxTokenLen = 1<<16 - 1

// digestRow is the result of hash-token.
type digestRow struct {
	SHA256 string `json:"sha256"`
}

func (a *app) hashTokenCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "hash-token [TOKEN]",
		Short: "Print a token's digest for the broker's configuration",
		Long: `Print the SHA-256 digest of a token, for the broker's auth_file or auth_token_digests.

Without an argument, the token is the first line of standard input, which keeps it out of the process
list. A byte order mark is not part of the token.

Columns: sha256.`,
		Example: `  mortarmq hash-token < token.txt`,
		Args:    cobra.MaximumNArgs(1),
	}
	c.RunE = does(func(ctx context.Context, args []string) error {
		token := ""
		switch {
		case len(args) == 1:
			token = args[0]
		case a.typed():
			var err error
			if token, err = a.askSecret(ctx, "token (input is hidden): "); err != nil {
				return err
			}
		default:
			var err error
			if token, err = a.firstLineToken(); err != nil {
				return err
			}
		}
		switch {
		case token == "":
			return usagef("the token is empty: give one as the argument or on standard input")
		case len(token) > maxTokenLen:
			return usagef("the token is longer than %d bytes", maxTokenLen)
		}
		sum := sha256.Sum256([]byte(token))
		return printRow(a, digestRow{hex.EncodeToString(sum[:])})
	})
	return c
}

// firstLineToken reads a token from the first line of standard input. Tokens may be binary, so the input is only decoded if it
// announces an encoding.
func (a *app) firstLineToken() (string, error) {
	encoding, r := textio.Sniff(a.stdin)
	lines := textio.RawLines(r, maxTokenLen+len("\r"))
	if encoding.BOM {
		a.note("the input is %s with a byte order mark; hashing the token as UTF-8 without it", encoding.Charset)
		lines = textio.TextLines(r, encoding, maxTokenLen)
	}
	line, err := lines.Next()
	if err != nil && !errors.Is(err, io.EOF) {
		return "", inputError(err)
	}
	token := strings.TrimRight(string(line), "\r")
	switch {
	case !encoding.BOM && encoding.Charset != textio.UTF8:
		a.note("warning: the input looks like %s but is hashed byte for byte; save it as UTF-8", encoding.Charset)
	case strings.HasPrefix(token, "#"):
		a.note("warning: the first line looks like a comment but is hashed as the token")
	case strings.TrimSpace(token) != token:
		a.note("warning: the white space around the token is hashed as part of it")
	}
	return token, nil
}

// versionRow is the result of version.
type versionRow struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
}

func (a *app) versionCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Long: `Print the version of mortarmq. 'broker status' shows the broker's.

Columns: version, commit, go.`,
		Example: `  mortarmq version --json`,
		Args:    cobra.NoArgs,
	}
	c.RunE = does(func(context.Context, []string) error {
		return printRow(a, versionRow{version.Name(), version.Commit(), runtime.Version()})
	})
	return c
}

// versionText is what --version prints.
func versionText() string {
	return fmt.Sprintf("mortarmq %s\ncommit: %s\n%s %s/%s\n", version.Name(), version.Commit(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
