//go:build !linux

package storage

import "errors"

func mapCopy(string, []byte) ([]byte, func(), error) { return nil, nil, errors.ErrUnsupported }
