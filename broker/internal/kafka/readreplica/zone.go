package readreplica

import (
	"errors"
	"regexp"
)

// zonePattern allows every value of a label in Kubernetes, and the paths with which some sites name their racks.
var zonePattern = regexp.MustCompile(`^[A-Za-z0-9._/:-]{0,63}$`)

// CheckZone returns an error unless zone is the name of a zone, or empty.
func CheckZone(zone string) error {
	if !zonePattern.MatchString(zone) {
		return errors.New("a zone has up to 63 letters, digits and the signs . _ / : and -, such as eu-west-1a")
	}
	return nil
}
