module dynamokv.io/bench/overload/callers/go

// A module of this version does not offer ML-KEM.
go 1.23

require dynamokv.io/client/go v0.0.0

replace dynamokv.io/client/go => ../../../../client/go
