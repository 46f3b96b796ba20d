package groups

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// summary describes a group at one moment.
type summary struct {
	name                   string
	exists                 bool
	state                  membership.State
	generation             int32
	protocolType, protocol string
	members                []membership.Member
	// topics are those with offsets or subscribers, sorted.
	topics []string
}

// summarize describes a group from its offsets and, unless g is nil, its members.
func summarize(name string, g *liveGroup, o *offsets, index topicIndex) summary {
	s := summary{name: name, topics: o.topics(name, index)}
	if s.exists = o.groups[name] != nil; s.exists {
		s.protocolType = o.groups[name].protocolType
	}
	if g != nil {
		protocolType, protocol := g.Protocol()
		s.exists, s.state, s.generation, s.members = true, g.State(), g.Generation(), g.Members()
		s.protocolType, s.protocol = cmp.Or(protocolType, s.protocolType), protocol
		s.topics = append(s.topics, g.Topics()...)
		slices.Sort(s.topics)
		s.topics = slices.Compact(s.topics)
	}
	return s
}

// groupNames returns the sorted names of the groups with members or offsets.
func groupNames(live map[string]*liveGroup, o *offsets) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(live)), maps.Keys(o.groups))
	slices.Sort(names)
	return slices.Compact(names)
}

// missingRight returns a right that the caller lacks for action on a whole group. Rights are granted per topic, so it needs them on all of the
// group's topics. A group without topics, or one that does not exist, is open to those who may join it and to cluster administrators.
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

// mayAccess is missingRight with an audit record for a refusal.
func mayAccess(c *api.Call, action access.Action, group string, topics []string) bool {
	need, missing := missingRight(c, action, group, topics)
	return !missing || c.May(need)
}

// distinct drops repeated names, each of which would add a whole group to the response.
func distinct(names []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(names, func(name string) bool {
		repeated := seen[name]
		seen[name] = true
		return repeated
	})
}

func (co *Coordinator) describeGroups(c *api.Call, req *kmsg.DescribeGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeGroupsResponse()
	for _, name := range distinct(req.Groups) {
		var s summary
		t, code := co.enter(c, name)
		if code == 0 {
			code = t.withOffsets(func(o *offsets) { s = summarize(name, t.groups[name], o, c.View.Registry) })
		}
		if code == 0 && !mayAccess(c, access.DescribeGroup, name, s.topics) {
			code = api.ErrGroupAuthorizationFailed
		}
		out := kmsg.NewDescribeGroupsResponseGroup()
		if out.Group, out.ErrorCode = name, code; code == 0 {
			if s.describe(&out); req.IncludeAuthorizedOperations {
				out.AuthorizedOperations = s.operations(c)
			}
		}
		resp.Groups = append(resp.Groups, out)
	}
	return resp
}

// operations returns the caller's rights on the group as a bit set of Kafka's ACL operations.
func (s *summary) operations(c *api.Call) (set int32) {
	for action, operations := range map[access.Action]int32{
		access.DescribeGroup: 1<<kmsg.ACLOperationDescribe | 1<<kmsg.ACLOperationDescribeConfigs,
		access.Join:          1 << kmsg.ACLOperationRead,
		access.ManageGroup:   1<<kmsg.ACLOperationDelete | 1<<kmsg.ACLOperationAlterConfigs,
	} {
		if _, missing := missingRight(c, action, s.name, s.topics); !missing {
			set |= operations
		}
	}
	return set
}

func (s *summary) describe(out *kmsg.DescribeGroupsResponseGroup) {
	if !s.exists {
		out.State = "Dead"
		return
	}
	out.State, out.ProtocolType = s.state.String(), s.protocolType
	for _, m := range s.members {
		member := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.MemberID, InstanceID: nullable(m.InstanceID), ClientID: m.ClientID, ClientHost: "/" + m.Host}
		if member.MemberAssignment = m.Assignment; s.state == membership.Stable {
			out.Protocol, member.ProtocolMetadata = s.protocol, m.Metadata
		}
		out.Members = append(out.Members, member)
	}
}

func (co *Coordinator) listGroups(c *api.Call, req *kmsg.ListGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrListGroupsResponse()
	if c.View.Engine == nil && c.View.Leader >= 0 {
		return resp // clients ask every node and merge the lists
	}
	var all []summary
	t, code := co.serving(c)
	if code == 0 {
		code = t.withOffsets(func(o *offsets) {
			for _, name := range groupNames(t.groups, o) {
				all = append(all, summarize(name, t.groups[name], o, c.View.Registry))
			}
		})
	}
	if code != 0 {
		resp.ErrorCode = api.ErrCoordinatorNotAvailable // NOT_COORDINATOR is not defined for this request
		return resp
	}
	states := map[string]bool{}
	for _, state := range req.StatesFilter {
		states[strings.ToLower(strings.TrimSpace(state))] = true
	}
	for _, s := range all {
		_, hidden := missingRight(c, access.DescribeGroup, s.name, s.topics)
		if state := s.state.String(); s.exists && !hidden && (len(states) == 0 || states[strings.ToLower(state)]) {
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: s.name, ProtocolType: s.protocolType, GroupState: state})
		}
	}
	return resp
}

func (co *Coordinator) deleteGroups(c *api.Call, req *kmsg.DeleteGroupsRequest) kmsg.Response {
	resp := kmsg.NewPtrDeleteGroupsResponse()
	for _, name := range distinct(req.Groups) {
		resp.Groups = append(resp.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: co.deleteGroup(c, name)})
	}
	return resp
}

func (co *Coordinator) deleteGroup(c *api.Call, name string) int16 {
	t, code := co.enter(c, name)
	if code != 0 {
		return code
	}
	failed := t.changeOffsets(func(o *offsets) (retry <-chan struct{}) {
		g, staged := t.groups[name], t.staged.byGroup(groupKey(name))[name]
		s := summarize(name, g, o, c.View.Registry)
		for _, p := range staged {
			if topic := p.in(c.View.Registry); topic != nil {
				s.topics = append(s.topics, topic.Name)
			}
		}
		switch {
		case !mayAccess(c, access.ManageGroup, name, s.topics):
			code = api.ErrGroupAuthorizationFailed
		case !s.exists:
			code = codeGroupIDNotFound
		case len(s.members) > 0:
			code = codeNonEmptyGroup
		default:
			if retry = t.staged.supersede(o, name, nil, staged); retry != nil {
				return retry
			}
			if o.removeGroup(name); g != nil {
				t.forget(g)
			}
		}
		return nil
	})
	if code = cmp.Or(failed, code); code == 0 {
		c.Session.Changed(access.Change{Op: "group.delete", Group: name, Detail: "protocol=kafka"})
	}
	return code
}
