package features

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/rows"
)

const (
	smallSize, largeSize = 100, 256 * rows.KiB
	many                 = 64
	// few callers or handlers of large messages already keep the CPUs busy.
	few = 8
	// deliveryRate is low enough that no message waits for another, in messages per second.
	deliveryRate = 500
)

// The jobs that several cells have.
var (
	oneCaller    = load.Job{Kind: load.Single, Size: smallSize}
	manyCallers  = load.Job{Kind: load.Single, Size: smallSize, Producers: many}
	largeCallers = load.Job{Kind: load.Single, Size: largeSize, Producers: few}
	batches      = load.Job{Kind: load.Publish, Size: smallSize}

	oneWorker    = load.Job{Kind: load.Drain, Size: smallSize, Workers: 1, Handlers: 1}
	manyWorkers  = load.Job{Kind: load.Drain, Size: smallSize, Workers: 1, Handlers: many}
	largeWorkers = load.Job{Kind: load.Drain, Size: largeSize, Workers: 1, Handlers: few}
)

// The floors that do not depend on a cell's setup.
var (
	emptyHTTPFloor     = viaHTTP.work(manyCallers).on(EmptyHTTP).named("empty HTTP handler")
	emptyRocketMQFloor = viaRocketMQ.work(manyCallers).on(emptyRocketMQ).named("empty gRPC handler")
)

func (w Work) on(s *Setup) Work {
	w.Setup = s
	return w
}

func (w Work) named(via string) Work {
	w.Via = via
	return w
}

func minimalServer(job load.Job) Work { return viaFloor.work(job).on(durableFloor) }

// beside returns a cell for each interface that runs a job, all with the same floor.
func beside(floor Work, feature, variation string, figure rows.Figure, job load.Job, apis ...api) (cells []Cell) {
	for _, a := range apis {
		c := Cell{Feature: feature, Variation: variation, Figure: figure, Work: a.work(job), Floor: floor}
		if job.Size == largeSize { // removing a turn's files takes longer than the turn
			c.Rounds = rows.LeastPairs
		}
		cells = append(cells, c)
	}
	return cells
}

// deployed returns the cells, and each of them again on three nodes, with TLS and a user, and through a follower if
// its interface is served there. A floor on mortard moves with its cell, but not to the follower. The Go client's floor
// is itself on one plain node.
func deployed(lists ...[]Cell) (cells []Cell) {
	for _, plain := range slices.Concat(lists...) {
		vary := func(name string, setup *Setup, follower bool) {
			c := plain
			c.Variation, c.Work.Setup, c.Work.Follower = name, setup, follower
			if c.Work.Via == viaGo.name {
				c.Floor = plain.Work.named("go, " + plain.Variation)
			} else if c.Floor.Setup == nil {
				c.Floor.Setup = setup
			}
			cells = append(cells, c)
		}
		cells = append(cells, plain)
		vary("3-nodes", ThreeNodes, false)
		vary("secure", Secure, false)
		if via := plain.Work.Via; via == viaHTTP.name || via == viaRocketMQ.name {
			vary("follower", ThreeNodes, true)
		}
	}
	return cells
}

func messagingCells() []Cell {
	return slices.Concat(publishCells(), latencyCells(), jobCells(), backlogCells(), optionCells())
}

func publishCells() []Cell {
	const feature = "publish"
	others := []api{viaFranz, viaHTTP, viaRawHTTP, viaRocketMQ}
	return slices.Concat(
		beside(minimalServer(oneCaller), feature, "1-caller", Latency, oneCaller, viaGo),
		beside(viaGo.work(oneCaller), feature, "1-caller", Latency, oneCaller, others...),
		beside(minimalServer(load.Job{Kind: load.Publish, Size: largeSize}), feature, "256k", Bytes, largeCallers, viaGo),
		beside(viaGo.work(largeCallers), feature, "256k", Bytes, largeCallers, others...),
		beside(viaGoBatches.work(batches), feature, "batches", Rate, batches, viaGo, viaFranz, viaHTTP, viaRocketMQ),
		beside(emptyHTTPFloor, feature, "64-callers", Rate, manyCallers, viaRawHTTP),
		deployed(
			beside(viaGo.work(batches).named("go, batches"), feature, "64-callers", Rate, manyCallers, viaGo),
			beside(viaGo.work(manyCallers), feature, "64-callers", Rate, manyCallers, viaFranz),
			beside(emptyHTTPFloor, feature, "64-callers", Rate, manyCallers, viaHTTP),
			beside(emptyRocketMQFloor, feature, "64-callers", Rate, manyCallers, viaRocketMQ)))
}

// latencyCells measure from when a publish is due until its delivery, both through the same interface.
func latencyCells() []Cell {
	const feature = "latency"
	cells := func(variation string, size int, rate float64) []Cell {
		group := load.Job{Kind: load.Deliver, Size: size, Rate: rate}
		queue := group
		queue.Workers = 1
		return slices.Concat(
			beside(minimalServer(group), feature, variation, Latency, queue, viaGo),
			beside(viaGo.work(group), feature, variation, Latency, group, viaFranz),
			beside(viaFranz.work(group), feature, variation, Latency, group, viaShare),
			beside(viaGo.work(queue), feature, variation, Latency, queue, viaHTTP, viaRocketMQ))
	}
	return slices.Concat(cells("256k", largeSize, deliveryRate/5), deployed(cells("100b", smallSize, deliveryRate)))
}

// jobCells work off a stored queue, with one job at a time in each handler.
func jobCells() []Cell {
	const feature = "jobs"
	others := []api{viaShare, viaHTTP, viaAckHTTP, viaRocketMQ}
	reading := func(size int) Work { return viaGo.work(load.Job{Kind: load.Drain, Size: size}).named("go, backlog") }
	return slices.Concat(
		beside(viaGo.work(oneCaller).named("go, publish"), feature, "1-worker", Rate, oneWorker, viaGo),
		beside(viaGo.work(oneWorker), feature, "1-worker", Rate, oneWorker, others...),
		beside(reading(largeSize), feature, "256k", Bytes, largeWorkers, viaGo),
		beside(viaGo.work(largeWorkers), feature, "256k", Bytes, largeWorkers, viaShare, viaHTTP, viaRocketMQ),
		beside(emptyHTTPFloor, feature, "64-workers", Rate, manyWorkers, viaAckHTTP),
		deployed(
			beside(reading(smallSize), feature, "64-workers", Rate, manyWorkers, viaGo),
			beside(viaGo.work(manyWorkers), feature, "64-workers", Rate, manyWorkers, viaShare),
			beside(emptyHTTPFloor, feature, "64-workers", Rate, manyWorkers, viaHTTP),
			beside(emptyRocketMQFloor, feature, "64-workers", Rate, manyWorkers, viaRocketMQ)))
}

// backlogCells read stored messages as the one member of a group, in batches.
func backlogCells() []Cell {
	const feature = "backlog"
	small, large := load.Job{Kind: load.Drain, Size: smallSize}, load.Job{Kind: load.Drain, Size: largeSize}
	return slices.Concat(
		beside(viaGoBatches.work(small), feature, "100b", Rate, small, viaGo, viaFranz, viaHTTP, viaRocketMQ),
		beside(viaFranz.work(small), feature, "100b", Rate, small, viaShare),
		beside(viaGoBatches.work(large), feature, "256k", Bytes, large, viaFranz, viaHTTP, viaRocketMQ),
		beside(viaFranz.work(large), feature, "256k", Bytes, large, viaShare))
}

// optionCells stand beside the same interface without their option, so the gap is the option's own cost.
func optionCells() []Cell {
	delayed, once, due, retried := manyCallers, manyCallers, manyWorkers, manyWorkers
	delayed.Delay, once.Once, due.Delay, retried.Retry = time.Hour, true, time.Millisecond, true
	prepared, manyPrepared := oneCaller, manyCallers
	prepared.Transactional, manyPrepared.Transactional = true, true
	kafkaTransaction := load.Job{Kind: load.Transact, Size: smallSize, Count: 1}

	var cells []Cell
	for _, o := range []struct {
		feature, variation string
		job, plain         load.Job
		apis               []api
	}{
		{"delay", "64-callers", delayed, manyCallers, []api{viaGo, viaFranz, viaHTTP, viaRocketMQ}},
		{"delay", "64-workers", due, manyWorkers, []api{viaGo}},
		{"once", "64-callers", once, manyCallers, []api{viaGo, viaHTTP}},
		{"retry", "64-workers", retried, manyWorkers, []api{viaGo, viaShare, viaHTTP, viaRocketMQ}},
		{"transaction", "1-caller", prepared, oneCaller, []api{viaGo, viaRocketMQ}},
		{"transaction", "1-caller", kafkaTransaction, oneCaller, []api{viaFranz}},
		{"transaction", "64-callers", manyPrepared, manyCallers, []api{viaGo, viaRocketMQ}},
	} {
		for _, a := range o.apis {
			floor := a.work(o.plain).named(a.name + ", plain")
			cells = append(cells, beside(floor, o.feature, o.variation, Rate, o.job, a)...)
		}
	}
	return cells
}
