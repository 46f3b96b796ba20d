package engine

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/wal"
)

// NodeDir is the data directory of a cluster's node, while no engine has it open.
type NodeDir struct {
	Options *Options
	Log     *slog.Logger
	// HasPeers is set if the node has peers from which it can copy lost data.
	HasPeers bool
}

// Prepare runs the checks that precede recovery, once per process. It returns a device for the calling goroutine, which
// the caller closes.
func (d NodeDir) Prepare() (Device, error) {
	if err := d.Options.awaitLateWrites(d.Log); err != nil {
		return nil, err
	}
	if err := d.Options.checkFileFormatVersions(); err != nil {
		return nil, err
	}
	disk, err := d.OpenDevice()
	if err != nil {
		return nil, err
	}
	if err := d.shardDirChecker(disk).check(0); err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	if err := checkClusterDataDir(disk, d.Options.DataDir); err != nil {
		return nil, errors.Join(err, disk.Close())
	}
	d.Options.disableCopyOnWrite(d.Log)
	return disk, nil
}

// OpenDevice opens a device for the goroutine that calls it.
func (d NodeDir) OpenDevice() (Device, error) { return d.Options.openDevice(d.Log) }

// CheckStateFileExists returns an error if the node's files were removed while it runs. New journals would have no
// state file beside them, and the next start would refuse them.
func (d NodeDir) CheckStateFileExists(disk Device) error {
	state := filepath.Join(d.Options.DataDir, wal.ReplicaStateName)
	there, err := pathExists(disk, state)
	if there || err != nil {
		return err
	}
	return fmt.Errorf("%s is gone: this node's files were removed while it was running; "+
		"restart it with an empty data directory to resync from its peers", state)
}

// SetAside moves the logs and their data into the subdirectory to. What identifies the node stays in place.
func (d NodeDir) SetAside(disk Device, to string) error {
	// Keep the stamp files, which identify the shard directories (see package volume). The directories then still
	// match each other if the move is interrupted.
	set, err := d.shardDirChecker(disk).readStampFiles(0)
	if err != nil {
		return err
	}
	keep := append(set.StampNames(), wal.ReplicaStateName, "LOCK", clockFileName, clockTempName,
		keycache.FileName, keycache.TempName, kafkahome.JoinFileName)
	return wal.SetAside(runloop.DeviceWaiter{Device: disk}, d.Options.DataDir, to, keep)
}

func (d NodeDir) shardDirChecker(disk Device) shardDirChecker {
	return shardDirChecker{d.Options, d.Log, disk, d.HasPeers}
}
