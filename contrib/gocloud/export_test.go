package waxwinggocloud

// The conformance suite needs the drivers themselves.
var (
	NewTopic        = newTopic
	NewSubscription = newSubscription
)
