// Package wal stores a shard's records. They become durable in the journal, a write-ahead log, and are later written
// back to the files of their streams: partition segments, the delivery ledger and the metadata log. Open recovers both.
// The package does not interpret records, starts no goroutine and reads no clock: I/O is submitted to a Disk, and
// background work is a state machine that the owner steps.
//
// This package holds the Store and recovery. The api_*.go files expose the public parts of the layers below it:
//
//	internal/format   ids, errors, file names and codecs; no I/O
//	internal/diskio   the Disk interface, blocking I/O, two-slot files
//	internal/journal  the write-ahead log and its rounds
//
// Package inspect reads any file offline, and package image writes the files of a restore.
//
// # The journal
//
// A journal belongs to one shard and takes the records of all its streams. Records are batched into a round, which is
// one write that is durable when it completes. Journal files are allocated and zeroed in advance, so that this write
// changes only data blocks. A file is recycled once a durable checkpoint covers its rounds, unless it holds the newest
// durable round. All integers are big-endian. A file, journal-<number>.mmj:
//
//	 0                4096
//	+----------------+---------+-------+---------+--------------------+
//	| header, zeros  | round n | n+1   | n+2     | stale bytes, zeros |
//	+----------------+---------+-------+---------+--------------------+
//	                 each round starts on a 4096-byte boundary, none spans two files
//
//	file header                              entry header (24 bytes)
//	 0  "MMJL"                                0  u8  stream kind: 1 messages, 2 ledger, 3 metadata,
//	 4  u8  format version 1                         4 log position (internal/journal)
//	 5  u8  0                                 1  u8  0
//	 6  u16 journal id                        2  u16 topic id, 4 u16 partition; 0 but for messages
//	 8  u32 file number                       6  u16 0
//	12  u32 0                                 8  u32 number of sequences
//	16  u64 file size                        12  u32 their length in bytes
//	24  u64 the file's key, random           16  u64 sequence of the first
//	32  u64 0                                24  records back to back, numbered without gaps
//	40  u64 xxhash64 of bytes 0 to 40
//
//	round header (80 bytes), then the entries, then zeros up to the next boundary
//	 0  u32 marker 4D524E44 ("MRND")
//	 4  u8  type: 1 data, 2 START, 3 split; u8 0
//	 6  u16 journal id
//	 8  u32 length in bytes of header and entries
//	12  u32 number of entries
//	16  u64 round number
//	24  u64 checksum: xxhash64 of header and entries with the file's key in this field
//	32  u64 checksum of the round before
//	40  u64 random number of this start
//	48  u32 the journal's own epoch; u32 0
//	56  u64 newest round known durable when this one was encoded
//	64  u64 newest round known committed then
//	72  u64 xxhash64 of bytes 0 to 72 with the file's key in the checksum's field
//
// Rounds are numbered without gaps across files and restarts, from 1, or from 2 if the journal replaces a lost one.
// Each carries the checksum of its predecessor. Recycled files hold stale rounds, so only this chain says what belongs
// to the journal. Each start of the process first writes a START round, which has no entries, a new epoch and a new
// random number. Checksums include the file's secret key, so that a producer cannot craft a value that passes for a
// round.
//
// A split round has some of its records in run files, run-<number>.mmr, and holds only their locations; see
// docs/internals/storage.md#run-files.
//
// The mark file, mark, records the newest durable round whenever the journal becomes idle. It has two slots of 4096
// bytes, which are written alternately, chosen by the lowest bit of the generation:
//
//	 0  "MMJM"                               24  u64 newest durable round
//	 4  u8 format version 1; u8 0            32  u64 its checksum
//	 6  u16 journal id                       40  u64 random number of the start that wrote it
//	 8  u32 the journal's own epoch; u32 0   48  u64 0
//	16  u64 generation                       56  u64 xxhash64 of bytes 0 to 56
//
// # Torn tail or corruption
//
// Open reads the checkpoint table and calls journal.Recover, which follows the chain to the first round that is
// missing, fails its checksum or does not continue its predecessor. The bytes there cannot show why: a write that a
// crash interrupted looks like a durable round that was damaged later. The first was never acknowledged as durable and
// can be dropped, but dropping the second would lose data. Recovery therefore looks elsewhere for proof that the round
// was once durable:
//
//   - The checkpoint table, or the record of removed run files, covers it.
//   - Its part in the journal file is intact, but its run file is missing or too short. A run file is allocated and
//     flushed before any round refers to it, so a torn write cannot cause that.
//   - The mark names it or a later round.
//   - An intact later round names it or a later one as durable, at offset 56 of its header. That the later round exists
//     proves nothing, because writes in flight may complete in any order. Nor do rounds of an earlier epoch, which an
//     earlier recovery has already cut.
//
// Without proof it is a torn tail. The START round takes the number of the first dropped round, and what remains after
// it on the disk neither chains to it nor has its random number. Recovery.Torn describes what was cut. This leaves one
// blind spot: damage to the newest rounds passes for a torn tail if the crash came before the mark or another round
// recorded them as durable.
//
// With proof it is corruption. Nothing is cut, and Open returns a *CorruptionError. Only a
// cluster node may continue after its last intact round, once OpenOptions.Suspect has durably recorded that it may have
// lost data. Its peers then supply the rest.
//
// The other files follow the same rule, with the checkpoint as the proof. Bytes after a file's checkpoint may be torn,
// so they are truncated and rewritten from the journal (writeback.truncateActive). Damage before it is corruption: it
// quarantines a partition or the metadata, and fails Open for the ledger. Without a checkpoint the files are scanned,
// and recoverer.cutTornEnds decides whether an incomplete last record may be cut.
//
// # The journal of a cluster node
//
// In a cluster the journal holds a replicated log. Round numbers and the chain remain local, but each round ends with a
// position record: its index in the log, its leader's epoch and the commit index. A follower copies the leader's
// entries unchanged into rounds of its own. Truncation is logical: a round with index i supersedes the earlier rounds
// from i on, which stay on the disk. Recovery applies only the rounds known to be committed, and returns the rest as
// Recovery.Pending; see commitFilter.
//
// # The store's files
//
// A Store writes committed rounds back to these files, so that the journal can be trimmed:
//
//	<data>/
//	  journal/<id>/partitions.mmck            MMCK, how far every file is durable       checkpoint.go
//	               dedup.mmdd                 MMDD, the producers' windows              checkpoint.go
//	               catchup.mmcup              MMCUP, how far a catch-up has got         catchupstate.go
//	  replica.mmrs                            MMRS, a cluster node's promises           replicastate.go
//	  topics/<topic>/<partition>/
//	               <sequence>.mqs             MMQS, a segment; records from <sequence>  segment.go
//	               <sequence>.mqi             MMIX, its index, times and block sums     index.go
//	               <sequence>.mqk             MMKX, its keys and message ids            keyindex.go
//	               checkpoint.mqc             MMQC, a lower bound of the table's row    checkpoint.go
//	               quarantine-<time>.json     why the partition isn't served            quarantine.go
//	  topics/.deleted-<topic>-<journal>-<n>   a topic that is being deleted             store_drop.go
//	  ledger/<id>/ delivery.mql               MMLQ, the newest ledger file              segment.go
//	               delivery-<sequence>.mql    MMLQ, the ones before it
//	               cursor.mqc                 MMCU, what replaces the ledger's start    checkpoint.go
//	  metadata/    mmml-<sequence>.log        MMML, the mutation log                    segment.go
//	               mmms-<position>-<epoch>.bin  MMMS, what replaces its start           checkpoint.go
//	               quarantine/<time>/         metadata that can't be trusted            open_logs.go
//
// The last column names the source file that describes each; those with a magic number are in internal/format.
//
// The checkpoint table records the sequence and offset up to which each file is durable, and the round after which the
// journal is still needed. It is written only after the files and their directories are flushed, and the journal is
// trimmed only after the table is durable. Every record is therefore in a file before the table's offset, in a round
// after the table's round, or both. After a crash, anything else in the files is discarded or rewritten.
//
// A snapshot replaces a log up to a position, and is renamed into place only when complete. Indexes and the partitions'
// own checkpoint files are redundant.
//
// This package is part of the broker and is not meant for applications, which use package client.
package wal
