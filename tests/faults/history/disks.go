package history

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	diskBytes = 1 << 30
	// belowReserve is an amount of free space at which a broker refuses publishes, but can still write.
	belowReserve   = 32 << 20
	diskFullMetric = "mortarmq_disk_full"
)

// disks has a disk for each node that a disk fault may hit. Which node it does hit depends on the elections.
type disks map[*node]*disk

type disk struct {
	*sickdisk.Disk
	// failing is held during a fault, because Heal would end any other fault too.
	failing sync.Mutex
}

func (p *Plan) diskSteps() []*step {
	return filter(p.steps, func(s *step) bool { return s.fault.disk })
}

func (p *Plan) dropUnsupportedFaults() {
	for _, s := range p.diskSteps() {
		p.noDisks = sickdisk.Supported()
		if p.noDisks != nil {
			s.fault = noFault
		}
	}
}

// mountDisks also points the nodes' data directories at the disks.
func mountDisks(s *site.Site, p *Plan) (disks, error) {
	mounted := disks{}
	for i, g := range s.Groups {
		if !p.stalls && !slices.ContainsFunc(p.diskSteps(), func(s *step) bool { return s.replicaGroup == i }) {
			continue
		}
		for _, n := range g.Nodes {
			d, err := sickdisk.New(diskBytes)
			if err != nil {
				return nil, errors.Join(err, mounted.close())
			}
			mounted[n], n.DataDir = &disk{Disk: d}, filepath.Join(d.Dir(), n.Name)
		}
	}
	return mounted, nil
}

// save copies the data to dir, which a failed run keeps.
func (ds disks) save(dir string) (err error) {
	for _, d := range ds {
		err = errors.Join(err, os.CopyFS(dir, os.DirFS(d.Dir())))
	}
	return err
}

func (ds disks) close() (err error) {
	for _, d := range ds {
		err = errors.Join(err, d.Close())
	}
	return err
}

// diskFailure is a way in which a disk fails.
type diskFailure struct {
	// longer gives the brokers time to react.
	longer time.Duration
	// begin starts the failure, in its mild or its severe form.
	begin func(d *sickdisk.Disk, severe bool) error
	// hits says how often the failure has affected the node. The statistics count from its start.
	hits func(n *node, s sickdisk.Stats) int64
	// replaced, if set, counts the leaders that the failure has made step down.
	replaced event
}

var (
	slowDisk = diskFailure{
		longer:   time.Second,
		replaced: slowReplaced,
		begin: func(d *sickdisk.Disk, severe bool) error {
			if severe {
				return d.Slow(300 * time.Millisecond)
			}
			return d.Slow(80 * time.Millisecond)
		},
		hits: func(_ *node, s sickdisk.Stats) int64 { return s.Delayed },
	}
	hungDisk = diskFailure{
		longer:   3 * time.Second, // a leader gives up after 2 s
		replaced: hungReplaced,
		begin:    func(d *sickdisk.Disk, _ bool) error { return d.Hang() },
		hits:     func(_ *node, s sickdisk.Stats) int64 { return s.Held },
	}
	fullDisk = diskFailure{
		longer: 2 * time.Second, // a broker checks its free space every second
		begin:  func(d *sickdisk.Disk, severe bool) error { return d.Fill(when[int64](!severe, belowReserve)) },
		hits: func(n *node, _ sickdisk.Stats) int64 {
			if n.Config["peers"] == nil {
				return int64(readMetric(n, diskFullMetric))
			}
			return int64(readMetric(n, fmt.Sprintf(`%s{peer="%d"}`, diskFullMetric, n.ID)))
		},
	}

	slowLeader   = slowDisk.fault("slow the leader's disk", always(2), leader, leaderDelayed)
	slowFollower = slowDisk.fault("slow a follower's disk", inCluster(2), aFollower, followerDelayed)
	hungLeader   = hungDisk.fault("hang the leader's disk", always(2), leader, leaderHeld)
	hungFollower = hungDisk.fault("hang a follower's disk", inCluster(2), aFollower, followerHeld)
	fullLeader   = fullDisk.fault("fill the leader's disk", always(2), leader, leaderFilled)
	fullFollower = fullDisk.fault("fill a follower's disk", inCluster(2), aFollower, followerFilled)
)

// fault returns the failure of one node's disk, whose hits count as e.
func (f diskFailure) fault(name string, weight func(*Plan) int, choose selector, e event) *fault {
	return &fault{
		name: name, disk: true, tolerated: true, longer: f.longer,
		weight: weight,
		inject: func(ctx context.Context, r *run, s *step, hold func()) error {
			if err := r.site.awaitLeaders(ctx); err != nil { // e names the node's role, which must be current
				return err
			}
			g := r.site.groups[s.replicaGroup]
			n := choose(g.Nodes, g.lastLeader(), s.pick)[0]
			leads := n.ID == g.lastLeader()
			// On a busy machine, the followers may be nearly as slow as a leader with the mild form.
			severe := s.pick >= 3 || (leads && r.plan.requires(f.replaced))
			hits, err := f.inject(ctx, n, r.site.disks[n], severe, func(hit func() bool) {
				r.fillPipelines(ctx)
				hold()
				r.provoke(ctx, e, hit)
				if leads && f.replaced != "" {
					r.awaitSuccessor(ctx, g, n, f.replaced)
				}
			})
			r.rec.log.Printf("%s: %d %s", n.Name, hits, e)
			r.count(e, int(hits))
			return err
		},
	}
}

// inject keeps the failure up beyond hold until it has hit, since clients may still be backing off from the last fault.
func (f diskFailure) inject(
	ctx context.Context, n *node, d *disk, severe bool, hold func(hit func() bool),
) (hits int64, err error) {
	d.failing.Lock()
	defer d.failing.Unlock()
	defer func() { err = errors.Join(err, d.Heal()) }()
	before, err := d.Stats()
	if err = errors.Join(err, f.begin(d.Disk, severe)); err != nil {
		return 0, err
	}
	hit := func() bool {
		if hits == 0 && err == nil {
			var now sickdisk.Stats
			if now, err = d.Stats(); err == nil {
				hits = f.hits(n, sickdisk.Stats{Delayed: now.Delayed - before.Delayed, Held: now.Held - before.Held})
			}
		}
		return hits != 0 || err != nil
	}
	hold(hit)
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	for !hit() && ctx.Err() == nil {
		_ = ctxtime.Sleep(ctx, settlePause)
	}
	return hits, err
}
