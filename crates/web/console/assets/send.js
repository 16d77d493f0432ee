// Guards the forms that write records.
"use strict";

// Prevent a second submit, because a double click would send duplicate records.
addEventListener("submit", ({ submitter }) => submitter?.setAttribute("disabled", ""));
// After an edit of the form, the preview is out of date and must not be confirmed.
addEventListener("input", () => document.getElementById("confirm")?.closest("section").remove());
