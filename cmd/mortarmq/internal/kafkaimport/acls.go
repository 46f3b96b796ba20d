package kafkaimport

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

const (
	everyPrincipal = "User:*"
	everyHost      = "*"
)

// acl is one of Kafka's access rules.
type acl struct {
	principal, host string
	deny            bool
	operation       kmsg.ACLOperation
	resource        kmsg.ACLResourceType
	name            string
	prefixed        bool
}

func (a acl) String() string {
	permission, host := "ALLOW", ""
	if a.deny {
		permission = "DENY"
	}
	if a.host != everyHost {
		host = " from " + a.host
	}
	return fmt.Sprintf("%s %s %v on %v %q%s", permission, a.principal, a.operation, a.resource, a.pattern(), host)
}

// pattern returns the resource in the notation of grants.
func (a acl) pattern() string {
	if a.prefixed {
		return a.name + "*"
	}
	return a.name
}

// prefix returns the text with which the rule's resources begin, and whether more may follow.
func (a acl) prefix() (text string, open bool) {
	if a.name == "*" && !a.prefixed {
		return "", true
	}
	return a.name, a.prefixed
}

// covers reports whether every name that b matches is matched by a too.
func (a acl) covers(b acl) bool {
	outer, outerOpen := a.prefix()
	inner, innerOpen := b.prefix()
	return (outerOpen && strings.HasPrefix(inner, outer)) || (!innerOpen && inner == outer)
}

// overlaps reports whether some name matches both rules. Prefixes are either nested or disjoint.
func (a acl) overlaps(b acl) bool { return a.covers(b) || b.covers(a) }

func (a acl) is(resource kmsg.ACLResourceType, operations ...kmsg.ACLOperation) bool {
	return a.resource == resource && (a.operation == kmsg.ACLOperationAll || slices.Contains(operations, a.operation))
}

func (c *cluster) acls(ctx context.Context) (all []acl, err error) {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return nil, c.failed("list ACLs", err)
	}
	if resp.ErrorCode == kerr.SecurityDisabled.Code {
		return nil, exit.Refusedf("the cluster at --from has no authorizer, so it has no ACLs to convert")
	}
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			all = append(all, acl{
				principal: a.Principal, host: a.Host, deny: a.PermissionType != kmsg.ACLPermissionTypeAllow,
				operation: a.Operation, resource: r.ResourceType, name: r.ResourceName,
				prefixed: r.ResourcePatternType == kmsg.ACLResourcePatternTypePrefixed,
			})
		}
	}
	slices.SortFunc(all, func(a, b acl) int { return cmp.Compare(a.String(), b.String()) })
	return all, c.check(resp.ErrorCode, resp.ErrorMessage, "list ACLs")
}
