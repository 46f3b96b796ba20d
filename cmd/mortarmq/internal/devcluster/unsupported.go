//go:build !linux

package devcluster

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func run(context.Context, *invocation.Invocation, options) error {
	return errors.New("cluster dev is only available on Linux: run it in a Linux virtual machine, a container or WSL")
}
