package host

import (
	"cmp"

	"github.com/mortarmq/mortarmq/bench/machine"
)

// Program is what a broker's processes run.
type Program int

// The programs.
const (
	MortardProgram Program = iota
	// BaseProgram is the mortard of Options.Base, and ModelProgram that of Options.Model.
	BaseProgram
	ModelProgram
	FloorProgram
	KafkaProgram
	RocketMQProgram
	NATSProgram
	NSQProgram
	// RocketProxyProgram is RocketMQ with its proxy, and IsolatedMortardProgram a mortard in its place.
	RocketProxyProgram
	IsolatedMortardProgram
)

// Broker is a program with its settings.
type Broker struct {
	Name    string
	Program Program
	// Settings are those in which a mortard differs from its defaults.
	Settings map[string]any
	// TLS makes a mortard's client port require TLS.
	TLS bool
	// InMemory keeps the data in TmpfsDir.
	InMemory bool
	// Flush makes RocketMQ flush before it responds, and NSQ just after that.
	Flush bool
}

// TmpfsDir is a file system in memory.
const TmpfsDir = "/dev/shm"

// Options apply to all hosts of a run.
type Options struct {
	// Mortard is the broker's binary. Base, if set, is that of another mortard to compare with.
	Mortard, Base string
	// Model, if set, is a mortard that was built with the tag modeldisk, for the rows on a modelled device.
	Model string
	// Out is the directory for results, profiles and logs.
	Out string
	// MortardSettings are further configuration keys for every mortard.
	MortardSettings map[string]any
	// HeapMiB is the heap of each Java broker; 0 selects a twelfth of the memory, from 1 to 6 GiB.
	HeapMiB int
	// FloorBytes is the size of the floor's file.
	FloorBytes int64
	// DiskMiB is the size of each disk that can be stalled.
	DiskMiB int
}

// Heap returns the heap of each Java broker in MiB.
func (o *Options) Heap() int {
	return cmp.Or(o.HeapMiB, min(max(int(machine.MemoryBytes()>>20)/12, 1<<10), 6<<10))
}

func (o *Options) binary(p Program) string {
	switch p {
	case BaseProgram:
		return o.Base
	case ModelProgram:
		return o.Model
	default:
		return o.Mortard
	}
}
