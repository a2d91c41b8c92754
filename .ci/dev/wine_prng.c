// Rust's standard library imports ProcessPrng from bcryptprimitives.dll, which Windows 10 has and Wine 8.0 lacks.

#include <windows.h>

#include <ntsecapi.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T length) {
  return length <= MAXDWORD && RtlGenRandom(data, (ULONG)length);
}
