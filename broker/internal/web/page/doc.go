// Package page is the web page of a broker: overview, topics, groups, clients and policy.
//
// Each page is one Go file and one template of the same name; small forms share actions.go. A page gets its data
// through the caller's session, so it shows only what the caller may see. Pages work without the script, which adds
// live updates and keyboard shortcuts.
//
// Invariants:
//   - All pages are in the root folder and all links are relative, because package uiproxy serves them below a secret.
//   - Text from clients is shortened, its invisible characters are escaped (text.go), and html/template escapes it.
//   - Only POST changes something.
//   - No command that a page offers for copying deletes or settles records.
package page
