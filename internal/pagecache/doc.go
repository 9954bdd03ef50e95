// Package pagecache tells the kernel what to do with the cached pages of a file. It changes no data and makes none
// durable. On systems other than Linux only Load has an effect.
package pagecache
