"""The nycflights13 data set as test input, and the Streams application that processes it."""
