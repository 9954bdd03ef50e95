package groups

var HeartbeatCode = heartbeatCode
