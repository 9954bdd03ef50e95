// Package browsertest tests the web page in Chromium. It is a module of its own, so that the broker does not depend on
// chromedp.
//
// This package is not part of the stable API, and may change in any release.
package browsertest
