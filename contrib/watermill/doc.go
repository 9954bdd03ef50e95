// Package waxwingwatermill is a Pub/Sub for Watermill (https://watermill.io).
//
// A message is one record: the payload is its body, and UUID and metadata are its headers. Delivery is at least once.
// Publishers and subscribers use a client that the program owns. Close them before the client.
package waxwingwatermill
