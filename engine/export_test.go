package engine

import (
	"context"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/throttle"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// Most tests are in package engine_test, because they use package enginetest, which imports this one. These names give
// them the private parts that they check.

const (
	MaxBackupResponseBytes = maxBackupResponseBytes
	BackupReadBytes        = backupReadBytes
	MinScrubBytesPerSecond = minScrubBytesPerSecond
	MinSegmentMaxBytes     = minSegmentMaxBytes
	MinOpenFilesPerStore   = minOpenFilesPerStore
	ServedFeatures         = servedFeatures
	RingEntries            = ringEntries
	MaxCommitInterval      = maxCommitInterval
	MaxPrefaultedPoolBytes = maxPrefaultedPoolBytes
	MinPoolSpareBytes      = minPoolSpareBytes
	PoolSpareBytes         = poolSpareBytes
	ClockFileName          = clockFileName
	JournalDirName         = journalDirName
)

var (
	OpenLayout             = openLayout
	NewLayout              = newLayout
	WriteLayout            = writeLayout
	MetadataQuarantineText = metadataQuarantineText
	ReadClockFile          = readClockFile
	RunDiskOpAndWait       = runDiskOpAndWait
)

func (e *Engine) CheckNoQuarantine() error {
	return e.checkNoQuarantine()
}

func (e *Engine) TakeBackupCut(ctx context.Context) (*backupCut, error) {
	return e.takeBackupCut(ctx)
}

func (c *backupCut) ReadRecords(ctx context.Context, e *Engine, item uint32, from uint64) ([]byte, error) {
	return c.readRecords(ctx, e, item, from, nil)
}

func (o *Options) DisableCopyOnWrite(log *slog.Logger) {
	o.disableCopyOnWrite(log)
}

func (in *Ingress) ResolvePartition(p *protocol.Pub) (topic *port.Topic, partition uint16, code protocol.ErrorCode, text string) {
	return in.resolvePartition(p)
}

func (e *Engine) ShardStats(i int) port.ShardStats {
	return e.shardStats(i)
}

func (o *Options) GlobDataFiles(patterns ...string) (paths []string) {
	return o.globDataFiles(patterns...)
}

func (o *Options) NewPool(shards int) *ring.Pool {
	return o.newPool(shards)
}

func (o *Options) IOBudgetsByShard(shards int) []*throttle.Device {
	return o.ioBudgetsByShard(shards)
}

func (e *Engine) BufferPool(shard int) *ring.Pool { return e.shardBufferPools[shard] }

func (e *Engine) ScanForFutureTimestamps() { e.timekeeper.futureTimestampScanner.startScan(e) }

func (e *Engine) SetBackupLease(d time.Duration) { e.backupServer.leaseDuration = d }

func (e *Engine) RenewBackupLease(cutID uint64) { e.backupServer.renewCutLease(cutID) }

func (e *Engine) BackupLeaseCount() int {
	e.backupServer.mu.Lock()
	defer e.backupServer.mu.Unlock()
	return len(e.backupServer.leasesByCutID)
}

func OpenFilesPerStore(limit, stores int) int {
	return (&Engine{opts: Options{MaxOpenFiles: limit}, shards: make(shard.Set, stores)}).openFilesPerStore()
}

func NewDeviceFS(disk Device) volume.FS { return deviceFS{disk: disk} }

func CheckRecoverAndStamp(o *Options, log *slog.Logger, disk Device, shards int, recovery func() error) error {
	return shardDirChecker{opts: o, log: log, disk: disk}.checkRecoverAndStamp(shards, recovery)
}
