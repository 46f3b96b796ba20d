// Package protocol is the client wire protocol of MortarMQ, versions 1 and 2: frames, operations, error codes, names and
// routing. Broker and client library share it; it does no I/O and keeps no state.
//
// # Frame
//
// All integers are big-endian.
//
//	+--------------+---------+------------------------+
//	| length (u32) | op (u8) | payload (length-1)     |
//	+--------------+---------+------------------------+
//
// length counts the op and the payload and lies in 1..MaxFrameLen. ParseFrame takes frames apart, FrameLen looks at the
// length alone. Neither a bad length nor an unknown op can be skipped: the connection is closed.
//
// # Payloads
//
// Every operation has a struct named after it with two methods: AppendFrame appends the whole frame, Decode reads the
// payload after the op byte. A variable field is preceded by its length.
//
//	0x01 CONNECT      protocol_version u8 | client_flags u16 (=0) | token_len u16 | token | reserved u32 (=0)
//	0x02 DECLARE      topic_len u16 | topic | partition_count u16 | flags u16 | [settings_len u16 | settings]  flags bit 2
//	                  | [group_len u16 | group | start_policy u8]                                            flags bit 3
//	                  | [reset_to u8 | reset_value u64 | reset_partition u16 | reset_options u8]             flags bit 5
//	0x03 PUB          topic_id u16 | partition u16 | producer_id u64 | producer_seq u64 | flags u16
//	                  | key_len u16 | key | value_len u32 | value | [delay_ms u32]                         flags bit 3
//	0x04 SUB          group_len u16 | group | topic_id u16 | partition u16 (=0xFFFF) | start_policy u8
//	                  | credit_count u16 | credit_bytes u32 | flags u16 | [member_id u64]                      flags bit 3
//	                  | [settings_len u16 | settings]                                                        flags bit 4
//	0x05 ACK          subscription_id u16 | topic_id u16 | partition u16 | seq u64 | delivery_id u64
//	                  | ownership_epoch u64 | flags u16
//	0x06 NACK         subscription_id u16 | topic_id u16 | partition u16 | seq u64 | delivery_id u64
//	                  | ownership_epoch u64 | reason u8 | flags u16 | [delay_ms u32] | [error_len u16 | error]
//	0x07 PING         (empty)
//	0x08 ERR          code u16 | request_op u8 | message_len u16 | message
//	0x09 OK           request_op u8 | result_len u32 | result
//	0x0A MSG          subscription_id u16 | topic_id u16 | partition u16 | sequence u64 | delivery_id u64 | attempt u16
//	                  | ownership_epoch u64 | producer_id u64 | producer_seq u64 | flags u16
//	                  | key_len u16 | key | value_len u32 | value
//	0x0B PULL         subscription_id u16 | member_id u64 | membership_epoch u32 | assignment_epoch u32
//	                  | ownership_epochs_len u16 (elements) | ownership_epochs u64[] | max_msgs u16 | max_bytes u32
//	                  | wait_ms u16 | min_bytes u32
//	0x0C HEARTBEAT    subscription_id u16 | member_id u64 | membership_epoch u32 | assignment_epoch u32 | state u8
//	0x0D NOTICE       notice_id u64 | kind u8 | group_id u16 | membership_epoch u32 | assignment_epoch u32
//	                  | ownership_epoch u64 | topic_id u16 | partition u16 | member_id u64
//	0x0E CONTROL_ACK  notice_id u64 | notice_kind u8 | group_id u16 | membership_epoch u32 | assignment_epoch u32
//	                  | ownership_epoch u64 | result u8
//	0x0F CREDIT       subscription_id u16 | membership_epoch u32 | ownership_epoch u64 | mode u8 | credit_count u16
//	                  | credit_bytes u32 | reserved u32 (=0)
//
// The result inside an OK; those of the other operations are empty. AppendOK appends the whole OK frame, Decode reads
// the result:
//
//	DECLARE  topic_id u16 | partition_count u16 | created u8 (0 = created, 1 = existed)
//	PUB      sequence u64 | durability u8 | leader_epoch u64 | commit_seq u64 | result_flags u8
//	SUB      subscription_id u16 | member_id u64 | membership_epoch u32 | assignment_epoch u32
//	CREDIT   granted_count u16 | granted_bytes u32 | outstanding_count u16 | outstanding_bytes u32 | credit_epoch u64
//
// flags of PUB: bits 0-1 the durability asked for, bit 2 (REDRIVEN) says that the message was redriven from a
// dead-letter topic. That is stored with it, and bit 2 of its MSG's flags says so. With bit 3 (DELAY) groups get the
// message no sooner than delay_ms, 1 to 3 456 000 000 (40 days), after it was stored; later ones wait only in ordered
// groups. With bit 5 (DUE), in PUB_BATCH too, due_ms u64 follows delay_ms; see PubFlagDue.
//
// # Topic settings in DECLARE
//
// DECLARE with flag bit 2 (SETTINGS) brings a new topic's settings, a JSON object; unknown keys are refused. A topic that exists must have
// the same ones (CodeTopicExistsMismatch). With flag bit 4 (UPDATE) they replace those of a topic that exists, a dead-letter topic, too;
// what is left out gets its default. Each key may be left out:
//
//	durability        what a PUB gets that asks for none: "memory", "local" or "quorum" (default)
//	index             true keeps an index by key and message id, for QUERY; an update that omits it leaves it as it is
//	retention_ms      after how many milliseconds messages may be removed, 1000 and more; default 0: never
//	retention_bytes   how many bytes of each partition are kept; default 0: all
//	retention_unread  "keep" (default): not before each group has finished them; "delete": also what a group has yet to get
//	compact           true keeps only the newest message of each key; kept if left out
//	compact_min_lag_ms, compact_max_lag_ms, compact_tombstone_ms
//	                  other names for the Kafka configs min.compaction.lag.ms, max.compaction.lag.ms, delete.retention.ms
//	max_key_bytes     the longest key from a Kafka producer, 255 (default) to 65535; it never falls, and is kept if left out
//	kafka             an object of strings: the Kafka topic configs that have no key here; kept if left out
//
// # Consumer groups in DECLARE and SUB
//
// DECLARE with flag bit 3 (GROUP) is about a consumer group of the topic, which must exist. It creates the group with
// the settings of the tail (none: the defaults) and the start policy, or finds that it exists with the same settings
// (CodeGroupExistsMismatch if not; a DECLARE without settings takes any). With LOOKUP it never creates
// (CodeUnknownGroup), with DELETE it ends the group and its cursors; members are told CodeUnknownGroup. With flag bit 4
// (UPDATE) the settings replace those of a group that exists; what is left out
// gets its default. partition_count is 0 or the topic's. The result is the topic's, but created is the group's.
//
// With flag bit 5 (RESET), which goes with GROUP only, the cursors of a group that exists are moved: to the oldest message
// (reset_to 0), past the newest (1), to the sequence (2) or the time in Unix milliseconds (3) that is reset_value, in
// one partition or, with 0xFFFF, in all. What lies outside of a partition means its nearest end. What was in flight or
// waiting is forgotten. While the group has members that is refused (CodeGroupExistsMismatch), unless reset_options has
// bit 0 (FORCE); bit 1 (DRY_RUN) only reports what would change. The OK, which says that the new positions are durable,
// has after the result of DECLARE: positions_len u16, then for each one partition u16, from u64, to u64, both ack
// floors.
// Delayed messages before the new position that the group still waits for are kept, except with reset_to 1 or bit 4
// (DROP_DELAYED). With bit 3 (COUNT_DELAYED) the OK ends, for each position, with kept_delayed u64, dropped_delayed u64 and
// uncounted u8 (1: more may be dropped). Brokers that refuse these bits with CodeMalformedPayload keep none.
//
// SUB with flag bit 4 (SETTINGS) brings group settings: those of the group if it creates it, otherwise they must be the
// same. Flag BROADCAST stands for the setting of that name, and must fit the group with or without other settings.
//
// Group settings are a JSON object; unknown keys are refused. Each key may be left out:
//
//	strategy      "sticky" (default): as few partitions move as balance allows; "averagely", "circle": as RocketMQ does
//	max_attempts  1 to 65535; default: the broker's delivery_max_attempts; in ordered groups none; with rocketmq 17
//	ordered       true: a partition's next message waits until the one before is done. With shared (feature level 3): a
//	              key's; that is permanent, and leaves attempts and retries as in an unordered group
//	retry         "exponential" (default), "rocketmq" (not in ordered groups), or a list of up to 64 milliseconds, 10 to 86400000 (ordered:
//	              10 to 30000, default 1000); the last one repeats
//	lease_ms      1000 to 43200000; default: the broker's delivery_lease_ms
//	broadcast     true: every member gets every partition, with a cursor of its own and without retries; goes with
//	              lease_ms, idle_expiry_ms, max_age_ms, max_members, tags and paused only
//
// More keys need feature level 2 (CodeFeatureNotEnabled). A request that omits one neither changes it nor is compared with it; 0, false or [] clears it:
//
//	handover_ms     1000 to 43200000: how long a rebalance waits for running handlers, before the usual 5 s to confirm a REVOKE
//	idle_expiry_ms  1000 to 315360000000: the group and its cursors are deleted after this long without members
//	shared          true: members lease single messages of all partitions; permanent, and excludes broadcast, strategy and handover_ms
//	max_members     1 to 65535; default: the partition count but at least 10; 1000 with broadcast; 10000 with shared
//	tags            up to 64 strings: messages without one of these tags are skipped
//	paused          true: nothing is delivered; what is in flight can still be settled
//	max_age_ms      1000 to 315360000000: messages stored or due longer ago are skipped; needs feature level 3
//
// A member that had to abandon work confirms the REVOKE with result ERROR, which the broker counts as a handover timeout.
//
// # Merging and reading settings
//
// DECLARE with UPDATE and flag bit 6 (MERGE) changes only the named settings of a topic or group; null restores a default. The merged
// settings are validated as a whole and committed atomically.
//
// DECLARE with LOOKUP and flag bit 7 (DESCRIBE) appends settings_len u16 | settings to the result: the topic's or group's settings that
// differ from the defaults.
//
// # Incarnations and feature levels
//
// DECLARE with only flag bit 14 (INCARNATION) returns incarnation u64, which tells apart the topics that have held one id and is 0 for the
// first. DECLARE with only flag bit 15 (FINALIZE), an empty topic and partition_count 0 finalizes the newest feature level and returns
// feature_level u16. FINALIZE with DRY_RUN only checks, and returns feature_level u16 | target_level u16.
//
// # Version 2
//
// Version 2 keeps every frame of version 1 and adds five; ParseFrameV2 accepts them. A broker without it refuses the CONNECT with
// CodeUnsupportedVersion, and the client dials again with version 1. batch and records extend to the end of the frame.
//
//	0x10 PUB_BATCH   topic_id u32 | incarnation u64 | partition u16 | producer_id u64 | producer_seq u64 | flags u16
//	                 | delay_ms u32 | batch
//	0x11 MSG_BATCH   subscription_id u16 | topic_id u32 | partition u16 | sequence u64 | count u32 | delivery_id u64
//	                 | attempt u16 | ownership_epoch u64 | records
//	0x12 ACK_RANGES  subscription_id u16 | topic_id u32 | partition u16 | ownership_epoch u64
//	                 | runs_len u16 (elements) | (sequence u64 | count u32 | delivery_id u64)[]
//	0x13 FETCH       topic_id u32 | incarnation u64 | partition u16 | start u8 | position u64 | max_bytes u32 | wait_ms u16
//	0x14 RECORDS     topic_id u32 | partition u16 | records
//	0x15 QUERY       topic_id u32 | incarnation u64 | partition u16 | by u8 | from u64 | to u64 | since_ms u64 | until_ms u64
//	                 | limit u16 | term_len u16 | term
//	0x16 TRACE       topic_id u32 | incarnation u64 | partition u16 | sequence u64 | group_len u8 | group | [flags u8]
//
// The results inside an OK:
//
//	CONNECT     features u32 | feature_level u16 | cluster_id [16]u8; a client ignores what follows
//	PUB_BATCH   as for PUB, with the first message's sequence
//	ACK_RANGES  unknown u32
//	FETCH       start u64 | next u64 | oldest u64 | last u64 | now_ms u64
//	QUERY       flags u16 | next u64 | to u64 | scanned u64
//	TRACE       last u64 | stored_at_ms u64 | delay_ms u32 | omitted u32 | count u16 | (name_len u8 | name | state u8 | flags u8
//	            | member u64 | addr_len u8 | addr | failures u16 | last_failure u8 | at_ms u64 | dead_letter u64)[]
//	            | [(error_len u16 | error)[]]
//
// A batch is stored whole or not at all, and takes one sequence and one producer_seq per message. A resend must have the same boundaries
// (CodeBatchOverlap). docs/reference/protocol.md has the layout of batches and records.
//
// A SUB with flag bit 5 (BATCHES) receives MSG_BATCH, uncompressed if it also sets bit 6 (PLAIN). Each message costs one credit and, in
// bytes, its uncompressed encoding in a batch or else its key and value. A STREAM subscription with a window of at least
// MinOverdraftWindow messages may be overdrawn by one batch; CREDIT ADD repays that first. Leases, ACK and NACK remain per message.
//
// SUB flag bit 8 (SHARED) needs BATCHES and must fit the group; without it a shared group responds with CodeSharedGroup. A member of a shared
// group gets no NOTICE, and no messages until it sends CREDIT SET. Its ownership epoch is the membership epoch in the SUB's result. Its window
// is never overdrawn, except by one message of any size while nothing is outstanding. A CUMULATIVE ACK gets CodeUnknownDelivery.
//
// # Leases
//
// With FeatureLeases, a SUB with BATCHES and flag bit 10 (LEASES) is sent its group's lease, after the response and
// whenever it changes:
//
//	0x23 LEASE  subscription_id u16 | lease_ms u32
//
// Such a subscription may set NACK flag bit 0 (RELEASE), which returns a message without using up an attempt, and use
// CREDIT mode 2 (RESIZE), which changes the window's count and keeps what is outstanding. SUB flag bit 11 (PROXY) says
// that the member's messages fail independently, so the broker need not deliver a last attempt to it alone.
//
// # Follower reads
//
// With FeatureFollowerReads, the high four bits of FETCH's start are the least current NodeRole that may answer, and there are two more frames:
//
//	0x1C MSG_REF     subscription_id u16 | partition u16 | kind u8 | referral u32 | ownership_epoch u64 | sequence u64 | count u16 | delivery_id u64
//	0x1D PREFETCHED  subscription_id u16 | topic_id u32 | partition u16 | referral u32 | count u16 | message_bytes u32
//
// MSG_REF goes only to a SUB with flag bit 7 (REFS). DECLARE with only flag bit 13 (LOCATE) and SUB with flag bit 2 (FOLLOWER) return:
//
//	LOCATE    topic_id u32 | incarnation u64 | partition_count u16 | role u8 | addrs_len u8 (elements) | (addr_len u16 | addr)[]
//	FOLLOWER  ranges_len u32 (elements) | (partition u16 | first u64 | last u64)[]
//
// # Spread topics
//
// With FeatureRoutes, CONNECT takes flag bit 0 (ROUTES), a SUB with BATCHES and flag bit 9 (CONSUMER_ID) ends with consumer_id u64, and there
// are two more requests:
//
//	0x1E ROUTE      list u8 | topic_len u8 | topic
//	0x1F SET_ROUTE  route | settings_len u16 | settings
//
//	route   topic_len u8 | topic | route_id u64 | epoch u64 | state u8 | key_partitions u16 | share_count u16 | share[]
//	share   group_len u8 | group | cluster_id [16]u8 | partitions u16 | addr_count u8 | (addr_len u8 | addr)[]
//
// The result of SET_ROUTE is empty. That of ROUTE is more u8 | route_count u16 | route[] | share_count u16 | share[], where the shares stand
// for the replica groups that can hold a dead-letter topic. Unlike other frames, these decode into memory of their own.
//
// # Decoding
//
// Decode is strict: a payload that is short or has trailing bytes, a length or an enumeration out of its bounds, a
// reserved field or an undefined flag bit of a request that is not zero is a *PayloadError that names operation, field
// and offset. It does not panic on any input, allocates nothing for a valid payload (except a PULL's list, in the slice
// that the Pull holds), and overwrites every field of its receiver. After an error the receiver's content is undefined.
// Names are the exception: a DECLARE whose topic name is empty, too long or has forbidden characters decodes, because
// CodeInvalidTopic, which ValidateTopic returns, must not cost the connection.
//
// # Buffer ownership
//
// Decoders borrow: byte slices of a decoded struct alias the payload and are valid as long as it is. Encoders copy
// into dst, which they grow as append does, and keep nothing.
//
// # Encoding
//
// An encoder's caller keeps the documented size limits. Breaking one would desynchronize the connection, so it is a bug
// of the caller and panics; sizes that come from outside are checked before (the client library does, with errors).
//
// # Growing the protocol
//
// Optional fields go at the tail of a payload and are declared by a flags bit. New operations, another order or other
// lengths raise the version. A published error code never changes its meaning.
package protocol
