module dynamokv.io/bench/overload/callers/go

go 1.27.0

require dynamokv.io/client/go v0.0.0

replace dynamokv.io/client/go => ../../../../client/go
