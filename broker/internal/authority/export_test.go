package authority

// HoldSync keeps an authority from putting a new policy or revocation list in force until release.
func HoldSync(a *Authority) (release func()) {
	a.syncing.Lock()
	return a.syncing.Unlock
}
