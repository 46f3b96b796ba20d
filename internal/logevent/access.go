package logevent

// Events of the auth file, and the audit log.
var (
	AccessReloaded         = define("access.reloaded", "The auth file was reloaded. The record lists the users that were added, changed or removed.")
	AccessReloadFailed     = define("access.reload_failed", "The auth file is unreadable or invalid. The previous rules still apply, but the broker would not start with it. Fix the file; mortarmq auth check tests it.")
	AccessTokenShadowed    = define("access.token_shadowed", "A token is in both the auth file and auth_token_digests, so it has full rights. Remove it from auth_token_digests and restart.")
	AuditChange            = define("audit.change", "A user changed a topic, group, route, feature level, leader or write fence, or started a backup.")
	AuditChangeUnconfirmed = define("audit.change_unconfirmed", "A user requested an administrative change, but the connection closed or the cluster could not confirm it. It may have taken effect.")
	AuditDenied            = define("audit.denied", "A request was refused, or a subscription ended, because the user lacks a grant. The record says which.")
	AuditRefused           = define("audit.refused", "An HTTP request was refused for its Host, Origin or address, before any token was checked. The record says why.")
	AuditRevoked           = define("audit.revoked", "A connection was closed because its token or other login was removed from the auth file.")
	AuditThrottled         = define("audit.throttled", "Publishes were refused because the user exceeded publish_bytes_per_second. Clients retry them.")
	AuditSuppressed        = define("audit.suppressed", "Audit records exceeded their rate limit and were only counted. Look for a misconfigured client of that user; an empty user means unknown or revoked tokens.")

	AccessKeysLoaded = define("access.keys_loaded",
		"An OIDC issuer's keys were loaded, for the first time or after a failure.")
	AccessKeysFailed = define("access.keys_failed", "An OIDC issuer's keys cannot be fetched. Previous keys still "+
		"apply, but a new key, or a restart over 24 hours after the last fetch, would lock its clients out. "+
		"The record says why.")
	AuditExpired = define("audit.expired", "A connection was closed or suspended because its OIDC token expired. "+
		"Have the client renew its token in time.")
)
