package logevent

// Events of token and password files, and of the keys of OIDC issuers.
var (
	SecretReloaded = define("access.secret_reloaded",
		"A token or password file changed, and new logins use its content.")
	SecretReloadFailed = define("access.secret_reload_failed",
		"A token or password file is missing, empty or incomplete, so its previous content stays in use. Fix the file.")
	AccessKeySkipped = define("access.key_skipped",
		"One of an OIDC issuer's signing keys is unusable, so tokens that it signs are refused. The record says why.")
	AccessKeysFromDisk = define("access.keys_from_disk",
		"An OIDC issuer's keys cannot be fetched, so the broker uses those that it stored within the last 24 hours.")
	AccessKeyCacheFailed = define("access.key_cache_failed",
		"issuer-keys.json in the data directory cannot be read or written. The broker continues, but a restart "+
			"while an issuer is down may lock its clients out.")
)
