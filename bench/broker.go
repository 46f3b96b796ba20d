package bench

import "cmp"

// program is what a broker's processes run.
type program int

// The programs.
const (
	mortardProgram program = iota
	// baseProgram is the mortard of Options.Base, and modelProgram that of Options.Model.
	baseProgram
	modelProgram
	floorProgram
	kafkaProgram
	rocketProgram
	natsProgram
)

// broker is a program with its settings.
type broker struct {
	name    string
	program program
	// settings are those in which a mortard differs from its defaults.
	settings map[string]any
	// tls makes a mortard's client port require TLS.
	tls bool
	// inMemory keeps the data in tmpfsDir.
	inMemory bool
	// flush makes RocketMQ flush before it responds.
	flush bool
}

// tmpfsDir is a file system in memory.
const tmpfsDir = "/dev/shm"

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

// heap returns the heap of each Java broker in MiB.
func (o *Options) heap() int {
	return cmp.Or(o.HeapMiB, min(max(int(memoryBytes()>>20)/12, 1<<10), 6<<10))
}

func (o *Options) binary(p program) string {
	switch p {
	case baseProgram:
		return o.Base
	case modelProgram:
		return o.Model
	default:
		return o.Mortard
	}
}
