// Guards the forms that write records.
"use strict";

// A double click would send duplicates.
addEventListener("submit", ({ submitter }) => submitter?.setAttribute("disabled", ""));
// The preview no longer shows what the user has asked for.
addEventListener("input", () => document.getElementById("confirm")?.closest("section").remove());
