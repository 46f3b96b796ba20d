package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// The requests in this file describe the users of this node's auth file.

const (
	errResourceNotFound  int16 = 91
	errDuplicateResource int16 = 92

	userEntity = "user"
)

// scramMechanisms maps the name of a SCRAM mechanism to its number in the Kafka protocol.
var scramMechanisms = map[string]int8{access.SCRAMSHA256: 1, access.SCRAMSHA512: 2}

func (c *conn) describeClientQuotas(req *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	if refused := refuseUnlessClusterAdmin(&c.Call, req); refused != nil {
		return refused
	}
	entityType := func(f kmsg.DescribeClientQuotasRequestComponent) string { return f.EntityType }
	if len(duplicateKeys(req.Components, entityType)) > 0 {
		return api.ErrorResponse(req, api.ErrInvalidRequest, "the filter names an entity type more than once")
	}
	resp := kmsg.NewPtrDescribeClientQuotasResponse()
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{}
	for _, u := range c.s.opts.Access.Users() {
		if values := quotasOf(u); len(values) > 0 && selectsUser(req, u.Name) {
			resp.Entries = append(resp.Entries, kmsg.DescribeClientQuotasResponseEntry{
				Entity: []kmsg.DescribeClientQuotasResponseEntryEntity{{Type: userEntity, Name: &u.Name}},
				Values: values,
			})
		}
	}
	return resp
}

func quotasOf(u *access.User) (values []kmsg.DescribeClientQuotasResponseEntryValue) {
	add := func(key string, rate int64) {
		if rate > 0 {
			values = append(values, kmsg.DescribeClientQuotasResponseEntryValue{Key: key, Value: float64(rate)})
		}
	}
	add("producer_byte_rate", u.PublishRate)
	add("consumer_byte_rate", u.ConsumeRate)
	return values
}

// selectsUser reports whether the filter of a DescribeClientQuotas request matches a user. This broker has no quotas
// for client ids or addresses and no default quotas, so a filter for those matches nobody.
func selectsUser(req *kmsg.DescribeClientQuotasRequest, name string) bool {
	for _, f := range req.Components {
		exact := f.MatchType == kmsg.QuotasMatchTypeExact && f.Match != nil && *f.Match == name
		if f.EntityType != userEntity || (!exact && f.MatchType != kmsg.QuotasMatchTypeAny) {
			return false
		}
	}
	return len(req.Components) > 0 || !req.Strict
}

func (c *conn) describeSCRAMCredentials(req *kmsg.DescribeUserSCRAMCredentialsRequest) kmsg.Response {
	if refused := refuseUnlessClusterAdmin(&c.Call, req); refused != nil {
		return refused
	} else if len(req.Users) > maxRequestTopics {
		return nil
	}
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	type credential = kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo
	credentials := map[string][]credential{}
	asked := req.Users
	for _, u := range c.s.opts.Access.Users() {
		for _, v := range u.SCRAM {
			credentials[u.Name] = append(credentials[u.Name], credential{
				Mechanism: scramMechanisms[v.Mechanism], Iterations: int32(v.Iterations()),
			})
		}
		if len(req.Users) == 0 && len(u.SCRAM) > 0 {
			asked = append(asked, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: u.Name})
		}
	}
	twice := duplicateKeys(asked, func(u kmsg.DescribeUserSCRAMCredentialsRequestUser) string { return u.Name })
	answered := map[string]bool{}
	for _, u := range asked {
		if answered[u.Name] {
			continue
		}
		answered[u.Name] = true
		out := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: u.Name}
		switch {
		case twice[u.Name]:
			out.ErrorCode, out.ErrorMessage = errDuplicateResource, new("the request names this user more than once")
		case credentials[u.Name] == nil:
			out.ErrorCode, out.ErrorMessage = errResourceNotFound, new("the auth file has no password for this user")
		default:
			out.CredentialInfos = credentials[u.Name]
		}
		resp.Results = append(resp.Results, out)
	}
	return resp
}
