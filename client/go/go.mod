module dynamokv.io/client/go

go 1.27.0
