package groups

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// maxGroupRecordBytes bounds a group's name and configs, as groupRecord.size counts them.
const maxGroupRecordBytes = 16 << 10

// ShareCoordinator is the coordinator of share groups. The Coordinator holds no lock when it calls these methods, so
// they may call the Coordinator.
type ShareCoordinator interface {
	// Summary returns Kafka's name of a group's state, and the group's topics.
	Summary(c *api.Call, group string) (state string, topics []string, code int16)
	// Delete checks the caller's grants and that the group has no members, and deletes its work queues.
	Delete(c *api.Call, group string) int16
	// Stats describes the share groups that match q, as Coordinator.Stats does for all groups.
	Stats(ctx context.Context, e *engine.Engine, q coord.Query) ([]stat.KafkaGroup, error)
}

// SetShareCoordinator connects the coordinator of share groups. Call it before the first request.
func (co *Coordinator) SetShareCoordinator(s ShareCoordinator) { co.shareCoordinator = s }

// Settings is what is stored about a group id, whether or not such a group exists.
type Settings struct {
	IsShareGroup bool
	// Configs is shared and must not be modified.
	Configs map[string]string
}

// Settings returns a group's committed settings, or an error code. It checks no grants.
func (co *Coordinator) Settings(c *api.Call, group string) (s Settings, code int16) {
	t, code := co.termForGroup(c, group)
	if code != 0 {
		return s, code
	}
	code = t.withCatalog(group, func(k *catalog) {
		s = Settings{k.groupRecords[group].kind == shareType, k.groupRecords[group].configs}
	})
	return s, code
}

// SetConfigs replaces a group's configs, and returns 0 once that is committed. The caller checks values and grants.
func (co *Coordinator) SetConfigs(c *api.Call, group string, configs map[string]string) int16 {
	t, code := co.termForGroup(c, group)
	if code != 0 {
		return code
	}
	failed := t.withCatalog(group, func(k *catalog) {
		next := k.groupRecords[group]
		switch next.configs = maps.Clone(configs); {
		case next.size(group) > maxGroupRecordBytes:
			code = api.ErrInvalidConfig
		case !k.recordFits(group, next):
			code = api.ErrPolicyViolation
		default:
			k.putRecord(group, next)
		}
	})
	return cmp.Or(failed, code)
}

// ClaimAsShareGroup turns an unused group id into a share group. It returns 0 once that is committed, or if the id
// already is a share group. It returns GROUP_ID_NOT_FOUND if the id belongs to a group of another type. It checks no
// grants.
func (co *Coordinator) ClaimAsShareGroup(c *api.Call, group string) int16 {
	t, code := co.termForGroup(c, group)
	if code != 0 {
		return code
	}
	var written *rowBatch
	failed := t.withOffsets(func(o *offsetStore) {
		k := t.catalog
		switch next := (groupRecord{kind: shareType, configs: k.groupRecords[group].configs}); {
		case t.typeOf(group) == shareType:
		case k.isCorrupt(group):
			code = t.unavailableCode()
		case t.groupExists(group, o):
			code = codeGroupIDNotFound
		case !k.recordFits(group, next):
			code = int16(reconcile.GroupFull)
		default:
			k.putRecord(group, next)
		}
		written = k.lastWriteByGroup[group]
	})
	return cmp.Or(failed, t.awaitBatchCommitted(written), code)
}

// GroupTopics returns the sorted topics in which a group has offsets or subscribers. A share group has none of these.
func (co *Coordinator) GroupTopics(c *api.Call, group string) (topics []string, code int16) {
	t, code := co.termForGroup(c, group)
	if code == 0 {
		code = t.withOffsets(func(o *offsetStore) { topics = t.viewGroups(o, c.View.Registry).summarize(group).topics })
	}
	return topics, code
}

// ShareGroups returns the sorted names of the share groups. e is this node's engine, whether or not it leads.
func (co *Coordinator) ShareGroups(ctx context.Context, e *engine.Engine) (names []string, err error) {
	records, err := readGroupRecords(ctx, e)
	for name, record := range records {
		if record.kind == shareType {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, err
}

func readGroupRecords(ctx context.Context, e *engine.Engine) (map[string]groupRecord, error) {
	rows, err := e.KafkaGroups().Rows(ctx)
	if err != nil {
		return nil, err
	}
	return decodeGroupRecords(rows), nil
}

// deleteShareGroup deletes a share group. It deletes the work queues before the group's type, so that after a failure
// the group still exists and the request can be repeated.
func (co *Coordinator) deleteShareGroup(c *api.Call, t *leaderTerm, group string) int16 {
	if co.shareCoordinator == nil {
		return codeGroupIDNotFound
	}
	if code := co.shareCoordinator.Delete(c, group); code != 0 {
		return code
	}
	return t.withCatalog(group, func(k *catalog) {
		if t.typeOf(group) == shareType {
			k.resetGroupType(group)
		}
	})
}
