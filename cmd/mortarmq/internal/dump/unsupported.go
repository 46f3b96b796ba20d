//go:build !linux

package dump

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func run(context.Context, *invocation.Invocation, *options, []string) error {
	return errors.New(
		"dump is only available on Linux: run it on the broker's host, or copy the files to a Linux machine")
}
