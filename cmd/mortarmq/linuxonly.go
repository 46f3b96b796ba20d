//go:build !linux

package main

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/doctor"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/backup"
)

// These commands need the broker's storage code, which only builds for Linux.

func examine(context.Context, *invocation.Invocation, string, time.Duration) ([]doctor.Finding, error) {
	return nil, errors.New("doctor is only available on Linux: run it on the broker's host")
}

func runSwitch(*invocation.Invocation, *backup.Backup, string, bool) error {
	return errors.New("restore switch is only available on Linux: run it on the broker's host")
}

func runRestore(context.Context, *invocation.Invocation, string, *restoreOptions) error {
	return errors.New("restore is only available on Linux: run it on the broker's host")
}
