package groups

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// missingRight checks whether the caller may perform the given action on a whole group. If not, it returns a permission
// that the caller lacks.
//
// Grants are per topic, so the caller needs one for each of the group's topics. If the group has no topics or does not
// exist, the caller must be allowed to join it, or be a cluster administrator.
func missingRight(c *api.Call, action access.Action, group string, topics []string) (need access.Need, missing bool) {
	if len(topics) == 0 {
		need = access.Need{Action: access.UseGroup, Group: group}
		return need, !c.Session.Allowed(need) && !c.Session.Allowed(access.Need{Action: access.ManageCluster})
	}
	for _, topic := range topics {
		if need = (access.Need{Action: action, Topic: topic, Group: group}); !c.Session.Allowed(need) {
			return need, true
		}
	}
	return need, false
}

// MayAccess reports whether the caller may perform the given action on a whole group with these topics. A refusal is
// audited.
func MayAccess(c *api.Call, action access.Action, group string, topics []string) bool {
	need, missing := missingRight(c, action, group, topics)
	return !missing || c.May(need)
}

// distinctNames removes repeated group names in place. Each repetition would add a whole group to the response.
func distinctNames(names []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(names, func(name string) bool {
		repeated := seen[name]
		seen[name] = true
		return repeated
	})
}

func (co *Coordinator) describeGroups(c *api.Call, req *kmsg.DescribeGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeGroupsResponse()
	for _, name := range distinctNames(req.Groups) {
		var s groupSummary
		t, code := co.termForGroup(c, name)
		if code == 0 {
			code = t.withOffsets(func(o *offsetStore) { s = t.viewGroups(o, c.View.Registry).summarize(name) })
		}
		if code == 0 && !MayAccess(c, access.DescribeGroup, name, s.topics) {
			code = api.ErrGroupAuthorizationFailed
		}
		out := kmsg.NewDescribeGroupsResponseGroup()
		out.Group, out.ErrorCode = name, code
		if code == 0 {
			s.describe(&out)
			if req.IncludeAuthorizedOperations {
				out.AuthorizedOperations = AuthorizedOperations(c, name, s.topics)
			}
		}
		resp.Groups = append(resp.Groups, out)
	}
	return resp
}

// AuthorizedOperations returns the caller's rights on a group as a bit set of Kafka's ACL operations.
func AuthorizedOperations(c *api.Call, group string, topics []string) (set int32) {
	for action, operations := range map[access.Action]int32{
		access.DescribeGroup: 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs,
		access.Join:          1 << kmsg.ACLOperationRead,
		access.ManageGroup:   1<<kmsg.ACLOperationDelete | 1<<kmsg.ACLOperationAlterConfigs,
	} {
		if _, missing := missingRight(c, action, group, topics); !missing {
			set |= operations
		}
	}
	return set
}

func (s *groupSummary) describe(out *kmsg.DescribeGroupsResponseGroup) {
	if !s.exists || s.kind != classicType {
		out.State = "Dead"
		return
	}
	out.State, out.ProtocolType = s.state, s.protocolType
	for _, m := range s.classicMembers {
		member := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.MemberID, InstanceID: nilIfEmpty(m.InstanceID),
			ClientID: m.ClientID, ClientHost: "/" + m.Host}
		member.MemberAssignment = m.Assignment
		if s.state == membership.Stable.String() {
			out.Protocol, member.ProtocolMetadata = s.protocolName, m.Metadata
		}
		out.Members = append(out.Members, member)
	}
}

func (co *Coordinator) listGroups(c *api.Call, req *kmsg.ListGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrListGroupsResponse()
	if api.IsKnownNonCoordinator(&c.View) {
		return resp // clients ask every node and merge the lists
	}
	var all []groupSummary
	hasState, hasType := newNameFilter(req.StatesFilter), newNameFilter(req.TypesFilter)
	t, code := co.servingTerm(c)
	if code == 0 {
		code = t.withOffsets(func(o *offsetStore) {
			known := t.viewGroups(o, c.View.Registry)
			for _, name := range known.names() {
				if !hasType(t.typeOf(name).String()) {
					continue
				}
				if s := known.summarize(name); s.exists {
					all = append(all, s)
				}
			}
		})
	}
	if code != 0 || !co.summarizeShareGroups(c, all) {
		resp.ErrorCode = api.ErrCoordinatorNotAvailable // NOT_COORDINATOR is not defined for this request
		return resp
	}
	for _, s := range all {
		if _, hidden := missingRight(c, access.DescribeGroup, s.name, s.topics); !hidden && hasState(s.state) {
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{
				Group: s.name, ProtocolType: s.protocolType, GroupState: s.state, GroupType: s.kind.String(),
			})
		}
	}
	return resp
}

// summarizeShareGroups fills in the state and topics of the share groups in list, and reports whether it succeeded. It
// fetches the statistics of all share groups at once, because each query of the engine visits all work queues.
func (co *Coordinator) summarizeShareGroups(c *api.Call, list []groupSummary) bool {
	shares := map[string]*groupSummary{}
	for i := range list {
		if list[i].kind == shareType {
			shares[list[i].name] = &list[i]
		}
	}
	if co.shareCoordinator == nil || len(shares) == 0 {
		return true
	}
	stats, err := co.shareCoordinator.Stats(c.Context, c.View.Engine, coord.Query{})
	if err != nil {
		return false
	}
	for _, g := range stats {
		s := shares[g.Group]
		switch {
		case s == nil:
		case g.State == stat.KafkaStateUnknown:
			return false
		case len(g.Topics) == 0 && len(g.Members) > 0: // no work queue yet, so the subscriptions decide access
			var code int16
			s.state, s.topics, code = co.shareCoordinator.Summary(c, s.name)
			if code != 0 {
				return false
			}
		default:
			if !strings.EqualFold(g.State, s.state) { // summarize has set Empty; the only other state is Stable
				s.state = membership.Stable.String()
			}
			for _, t := range g.Topics {
				s.topics = append(s.topics, t.Topic)
			}
		}
	}
	return true
}

// newNameFilter returns a function that reports whether a name is in a ListGroups filter, ignoring case. An empty
// filter matches every name.
func newNameFilter(names []string) func(string) bool {
	wanted := map[string]bool{}
	for _, name := range names {
		wanted[strings.ToLower(strings.TrimSpace(name))] = true
	}
	return func(name string) bool { return len(wanted) == 0 || wanted[strings.ToLower(name)] }
}

func (co *Coordinator) deleteGroups(c *api.Call, req *kmsg.DeleteGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteGroupsResponse()
	for _, name := range distinctNames(req.Groups) {
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: co.deleteGroup(c, name)})
	}
	return resp
}

func (co *Coordinator) deleteGroup(c *api.Call, name string) int16 {
	t, code := co.termForGroup(c, name)
	if code != 0 {
		return code
	}
	var isShare bool
	var written *rowBatch
	failed := t.changeOffsets(func(o *offsetStore) (retry <-chan struct{}) {
		if isShare = t.typeOf(name) == shareType; isShare {
			return nil
		}
		g, staged := t.classicGroups[name], t.stagedOffsetAccess.byGroup(groupKey(name))[name]
		s := t.viewGroups(o, c.View.Registry).summarize(name)
		if s.exists || c.FromOperator { // to Kafka's clients, a start alone does not make a group
			s.addStarts(&o.starts, c.View.Registry)
		}
		for _, p := range staged {
			if topic := p.findTopic(c.View.Registry); topic != nil {
				s.topics = append(s.topics, topic.Name)
			}
		}
		switch {
		case !MayAccess(c, access.ManageGroup, name, s.topics):
			code = api.ErrGroupAuthorizationFailed
		case !s.exists && !t.catalog.isCorrupt(name):
			code = codeGroupIDNotFound
		case len(s.classicMembers) > 0 || t.catalog.nonEmptyConsumerGroup(name) != nil:
			code = codeNonEmptyGroup
		default:
			if retry = t.stagedOffsetAccess.overrideStaged(o, name, nil, staged); retry != nil {
				return retry
			}
			o.removeGroup(name)
			o.starts.removeGroup(name)
			if g != nil {
				t.discardClassicGroup(g)
			}
			t.catalog.resetGroupType(name)
			t.catalog.deleteCorrupt(name)
			written = t.catalog.lastWriteByGroup[name]
		}
		return nil
	})
	if failed == 0 && isShare {
		code = co.deleteShareGroup(c, t, name)
	}
	if code = cmp.Or(failed, code); code != 0 {
		return code
	}
	if code = t.awaitDeletion(name, written); code == 0 {
		c.Session.Changed(access.Change{Op: "group.delete", Group: name, Detail: "protocol=kafka"})
	}
	return code
}

// awaitDeletion returns 0 once the deletion of a group has committed in both the catalog and the member store. The
// member store may still hold a member that timed out, because no request has waited for the write that removes it.
func (t *leaderTerm) awaitDeletion(group string, written *rowBatch) int16 {
	return cmp.Or(t.awaitBatchCommitted(written), t.awaitMembersStored(group))
}
