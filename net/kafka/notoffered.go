package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	noACLsText        = "MortarMQ has no Kafka ACLs; edit the user's grants in the auth file"
	editQuotasText    = "quotas are set in the auth file; edit the user's entry there"
	editPasswordsText = "passwords are set in the auth file; put the output of \"mortarmq hash-password\" there"
	needsAdminText    = "this needs an admin grant for all topics"
)

// unsupportedRoutes serves the requests for features that MortarMQ lacks or configures in another way. They are
// advertised so that tools show the reason for the refusal. The responses reveal nothing, so they need no grant.
var unsupportedRoutes = []api.Route{
	api.NewRoute(0, 0, func(*api.Call, *kmsg.ListPartitionReassignmentsRequest) kmsg.Response {
		return kmsg.NewPtrListPartitionReassignmentsResponse() // every node has every partition
	}),
	alwaysRefuse(kmsg.DescribeACLs, 3, api.ErrSecurityDisabled, noACLsText),
	alwaysRefuse(kmsg.CreateACLs, 3, api.ErrSecurityDisabled, noACLsText),
	alwaysRefuse(kmsg.DeleteACLs, 3, api.ErrSecurityDisabled, noACLsText),
	alwaysRefuse(kmsg.AlterClientQuotas, 1, api.ErrPolicyViolation, editQuotasText),
	api.NewRoute(0, 0, refusePasswordChanges),
}

func alwaysRefuse(key kmsg.Key, maxVersion, code int16, reason string) api.Route {
	return api.Route{Key: int16(key), MaxVersion: maxVersion, Serve: func(_ *api.Call, req kmsg.Request) kmsg.Response {
		if resp := api.ErrorResponse(req, code, reason); resp != nil {
			return resp
		}
		return req.ResponseKind() // the request has no entries to refuse
	}}
}

// refusePasswordChanges refuses an AlterUserScramCredentials request. The response has one result for each user,
// however many changes name that user.
func refusePasswordChanges(_ *api.Call, req *kmsg.AlterUserSCRAMCredentialsRequest) kmsg.Response {
	if len(req.Deletions)+len(req.Upsertions) > maxAdminEntries {
		return nil
	}
	resp, seen := kmsg.NewPtrAlterUserSCRAMCredentialsResponse(), map[string]bool{}
	add := func(user string) {
		if !seen[user] {
			seen[user] = true
			resp.Results = append(resp.Results, kmsg.AlterUserSCRAMCredentialsResponseResult{
				User: user, ErrorCode: api.ErrPolicyViolation, ErrorMessage: new(editPasswordsText),
			})
		}
	}
	for _, d := range req.Deletions {
		add(d.Name)
	}
	for _, u := range req.Upsertions {
		add(u.Name)
	}
	return resp
}

// refuseUnlessClusterAdmin returns nil if the caller may manage the cluster. Otherwise it returns a response that
// refuses the request.
func refuseUnlessClusterAdmin(c *api.Call, req kmsg.Request) kmsg.Response {
	if c.May(access.Need{Action: access.ManageCluster}) {
		return nil
	}
	if resp := api.ErrorResponse(req, api.ErrClusterAuthorizationFailed, needsAdminText); resp != nil {
		return resp
	}
	return req.ResponseKind() // the request has no entries to refuse
}
