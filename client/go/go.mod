module dynamokv.io/client/go

go 1.23
