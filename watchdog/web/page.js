
"use strict";
// Replaces what has changed, so that focus, scrolling and open details stay as they are.
const EVERY_MS = 2000, TIMEOUT_MS = 5000;
const lost = document.getElementById("lost");
let timer = 0;

function update(old, now) {
  if (old.nodeName !== now.nodeName) return void old.replaceWith(now);
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== now.data) old.data = now.data;
    return;
  }
  for (const { name, value } of now.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const { name } of [...old.attributes]) {
    if (name !== "open" && !now.hasAttribute(name)) old.removeAttribute(name);
  }
  const before = [...old.childNodes], after = [...now.childNodes];
  after.forEach((node, place) => before[place] ? update(before[place], node) : old.append(node));
  before.slice(after.length).forEach((node) => node.remove());
}

function show(page) {
  for (const id of ["page", "foot"]) update(document.getElementById(id), page.getElementById(id));
  update(document.querySelector("link"), page.querySelector("link"));
  document.title = page.title;
  document.body.classList.remove("old");
  lost.hidden = true;
}

function miss() {
  if (!lost.hidden) return;
  const time = document.querySelector("#foot time").textContent;
  lost.hidden = false;
  lost.textContent = `No answer from ${location.host}. Showing its last reply, from ${time} UTC.`;
  document.title = `No answer - ${document.title}`;
  document.body.classList.add("old");
}

function ask() {
  clearTimeout(timer);
  const request = new XMLHttpRequest();
  request.open("GET", "/");
  request.setRequestHeader("Accept", "text/html");
  request.responseType = "document";
  request.timeout = TIMEOUT_MS;
  request.onloadend = () => {
    const page = request.status === 200 ? request.response : null;
    if (page && page.getElementById("page")) show(page); else miss();
    if (!document.hidden) timer = setTimeout(ask, EVERY_MS);
  };
  request.send();
}

document.addEventListener("visibilitychange", () => document.hidden ? clearTimeout(timer) : ask());
timer = setTimeout(ask, EVERY_MS);
