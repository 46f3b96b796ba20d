//go:build !linux

package main

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/doctor"
)

// These commands need the broker or its storage code, which only build for Linux.

func (a *app) dump(context.Context, *dumpOptions, []string) error {
	return errors.New("dump is only available on Linux: run it on the broker's host, or copy the files to a Linux machine")
}

func (a *app) examine(context.Context, string) ([]doctor.Finding, error) {
	return nil, errors.New("doctor is only available on Linux: run it on the broker's host")
}

func (a *app) restore(context.Context, string, *restoreOptions) error {
	return errors.New("restore is only available on Linux: run it on the broker's host")
}

func (a *app) runDev(context.Context, devOptions) error {
	return errors.New("cluster dev is only available on Linux: run it in a Linux virtual machine, a container or WSL")
}
