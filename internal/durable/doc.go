// Package durable writes small files so that they survive a crash: old or new, never half.
package durable
