// Package losttail has the flags and the advice that cluster recover, snapshot restore and archive restore share. Each
// of them creates a new cluster that may lack the newest records of the old one: the lost tail. The package changes no
// data.
package losttail
